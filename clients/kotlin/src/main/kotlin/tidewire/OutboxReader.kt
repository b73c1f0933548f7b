package tidewire

import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeMark
import kotlin.time.TimeSource

/** Reads all outbox items of a store or none, so that publishes keep their order. Only a damaged item is skipped. */
internal class OutboxReader(private val clock: TimeSource) {
    private val failingSince = HashMap<String, TimeMark>()

    /**
     * Returns the texts by item name. If an item keeps failing although the store [works], its text is empty, so that
     * it counts as corrupt. On a locked phone the whole store fails, and then this function throws.
     */
    fun read(store: Store, works: () -> Boolean): Map<String, String?> {
        val results = retryOnce { store.outboxItemNames() }.associateWith { name ->
            runCatching {
                retryOnce { store.read(name) }
            }.onSuccess { failingSince -= name }.recoverCatching { failure ->
                if (!works()) throw failure
                val since = failingSince.getOrPut(name) { clock.markNow() }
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
