package tidewire

import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeMark
import kotlin.time.TimeSource

/** Reads all publishes of a store or none, so that none overtakes another. Only a damaged entry is passed over. */
internal class OutboxReader {
    private val failingSince = HashMap<String, TimeMark>()

    /**
     * Returns the texts by their names. That of an entry which keeps failing although the store [works] is empty, so
     * it counts as broken. On a locked phone nothing works.
     */
    fun read(store: Store, works: () -> Boolean): Map<String, String?> {
        val results = retryOnce { store.outboxItemNames() }.associateWith { name ->
            runCatching { retryOnce { store.read(name) } }.onSuccess { failingSince -= name }.recoverCatching { failure ->
                if (!works()) throw failure
                val since = failingSince.getOrPut(name) { TimeSource.Monotonic.markNow() }
                if (since.elapsedNow() < UNREADABLE_TIMEOUT) throw failure
                ""
            }
        }
        return results.mapValues { it.value.getOrThrow() }
    }

    private companion object {
        val UNREADABLE_TIMEOUT = 5.seconds
    }
}
