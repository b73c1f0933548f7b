package tidewire

import java.util.UUID

internal const val WAITING = "out-"
internal const val SENT = "wait-"
internal const val REFUSED = "back-"

/**
 * The name of an entry's item starts with one of these prefixes. If an entry has several items, the later prefix wins.
 */
internal val OUTBOX_PREFIXES = listOf(WAITING, SENT, REFUSED)

internal fun Store.outboxItemNames(): List<String> = names().filter { name -> OUTBOX_PREFIXES.any(name::startsWith) }

/**
 * Persists outbox entries. The name of an entry's item is one of the [OUTBOX_PREFIXES] followed by the entry's id. A
 * request that has been sent moves to [SENT], which earlier releases ignore. The outbox makes one call at a time.
 */
internal class OutboxStore(private val userStore: UserStore, settings: Settings) {
    private val report = settings.report
    private val pendingDeletes = LinkedHashSet<String>() // These items must be deleted, in this order.
    private val reader = OutboxReader(settings.platform.monotonic)
    private var number = 0L // This is the sequence number in the newest id.

    val hasNoPendingDeletes: Boolean get() = pendingDeletes.isEmpty()

    /** Returns the stored entries apart from the [known] ones, the oldest first. */
    suspend fun load(known: List<OutboxEntry>): Result<List<OutboxEntry>> = userStore.read {
        reader.read(store) { store.read(META) != null }
    }.await().map { texts -> parse(texts.orEmpty() - pendingDeletes - known.flatMap(::items).toSet()) }

    private fun parse(texts: Map<String, String?>): List<OutboxEntry> =
        texts.keys.map { it.substringAfter('-') }.distinct().sorted().mapNotNull { id ->
            number = maxOf(number, id.substringBefore('-').toLongOrNull() ?: 0)
            val names = OUTBOX_PREFIXES.map { it + id }.filter { it in texts }
            val name = names.last()
            val entry = OutboxEntry.parse(texts[name] ?: return@mapNotNull null)
            if (entry == null || (name == SENT + id && entry.until == null && entry.refusal == null)) {
                report(TidewireException("storage", "the stored publish $name cannot be read, and is left alone"))
                return@mapNotNull null
            }
            pendingDeletes += names - name
            if (name == SENT + id) entry.markStoredAsSent()
            entry.id = id
            entry.isStored = true
            entry.mayBeStored = true
            entry
        }

    suspend fun add(entry: OutboxEntry): Result<Unit?> {
        entry.id = "${++number}".padStart(12, '0') + "-" + UUID.randomUUID()
        return save(entry).onFailure {
            // The item does not wait behind earlier deletions, because the next client would send it.
            if (entry.mayBeStored && delete(entry).isFailure) pendingDeletes += WAITING + entry.id
            flushDeletes()
        }
    }

    suspend fun save(entry: OutboxEntry): Result<Unit?> {
        if (entry.mustStoreAsSent) return move(SENT, entry).onSuccess { entry.markStoredAsSent() }
        val place = if (entry.isStoredAsSent) SENT else WAITING
        if (entry.refusal == null) return write(place, entry)
        // A full store has no space for a second item, but the padding of the first has space for the error code.
        return move(REFUSED, entry).takeIf { it.isSuccess } ?: move(place, entry)
    }

    private suspend fun move(prefix: String, entry: OutboxEntry): Result<Unit?> =
        write(prefix, entry).onSuccess { pendingDeletes += waitingItems(entry) - (prefix + entry.id) }

    private suspend fun write(prefix: String, entry: OutboxEntry): Result<Unit?> {
        val text = if (userStore.exists) entry.text(hasMessage = prefix == REFUSED) else ""
        entry.isOutdated = false
        return userStore.write {
            entry.mayBeStored = true
            writeWithEviction(prefix + entry.id, text)
        }.await().onSuccess { entry.isStored = true }
    }

    /** Deletes an entry now. After a failure it is unknown whether the entry is still stored. */
    suspend fun delete(entry: OutboxEntry): Result<Unit?> {
        val names = items(entry)
        return userStore.read { names.forEach { store.deleteOrVerify(it) } }.await()
            .onFailure { entry.isStored = false }
    }

    /** Deletes a waiting entry even though the store is locked. */
    suspend fun removeForeign(entry: OutboxEntry): Boolean =
        userStore.despiteLock { deleteOrVerify(WAITING + entry.id) }.await().isSuccess

    /** Schedules an entry for deletion by [flushDeletes]. */
    fun discard(entry: OutboxEntry) {
        pendingDeletes += items(entry)
    }

    suspend fun flushDeletes() {
        for (name in pendingDeletes.toList()) {
            if (userStore.read { store.deleteOrVerify(name) }.await().isFailure) return
            pendingDeletes -= name
        }
    }

    private fun items(entry: OutboxEntry): List<String> =
        waitingItems(entry) + listOfNotNull(entry.refusal?.let { REFUSED + entry.id })

    /** Returns the items in which an entry may be stored as waiting. A failed write may have created one. */
    private fun waitingItems(entry: OutboxEntry): List<String> =
        listOfNotNull(WAITING + entry.id, (SENT + entry.id).takeIf { entry.until != null || entry.isStoredAsSent })

    /**
     * Deletes an item. A call that throws may have taken effect, so it counts as failed only if the item still exists.
     */
    private fun Store.deleteOrVerify(name: String) {
        runCatching { retryOnce { delete(name) } }.onFailure { if (read(name) != null) throw it }
    }
}
