package tidewire

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.yield

/**
 * Keeps each publish from the call until it is acknowledged, withdrawn or dismissed.
 *
 * 1. A publish appears in [pending] only once it is stored, and none is stored before the earlier ones are loaded.
 * 2. A refused publish stays pending, and blocks its subject, until the refusal is stored. Otherwise a restart could
 *    send it again.
 * 3. All work with the store goes through [enqueue], and [repair] retries what has failed.
 * 4. A request that may have been written waits for its reply. The next publish to its subject is sent once the request
 *    is stored as sent.
 * 5. A request with `after` blocks its subject until the earlier request is answered or has ended.
 * 6. A publish that is made while the token seems to be another user's stays in memory until a node has answered.
 * 7. Each failure is also an error of the client, unless the app has caused it or the publish stays in the store.
 */
internal class Outbox(private val links: Links, private val userStore: UserStore) {
    val pending = MutableStateFlow(emptyList<Pending>())
    val refused = MutableStateFlow(emptyList<Refused>())
    val replies = Replies(links, userStore, this)

    private val settings = links.settings
    private val outboxStore = OutboxStore(userStore, settings)
    private val sender = Sender(links, userStore, outboxStore, this)
    private val mutex = Mutex() // The mutex is fair, so jobs keep their order.
    private val adding = ArrayList<OutboxEntry>() // These entries are not stored yet.
    private val heldBack = LinkedHashMap<OutboxEntry, Identity>() // These of them wait for a node to name the author.
    private val entries = ArrayList<OutboxEntry>()
    private val refusedEntries = ArrayList<OutboxEntry>()

    // These entries were stored while the client mistook another user for the owner.
    private val foreign = ArrayList<OutboxEntry>()
    private val backoff = Backoff(settings.platform.random, 250)
    private var timer: Job? = null
    private var isRepairDue = false
    private var isLoaded = false
    private var reloads = 0 // So many calls of reload have not had their turn yet.
    private var isPaused = false
    private var wasResumed = false
    private var isClosed = false

    /** The client is closed, but still sends what has waited for subscriptions. */
    var isClosing: Boolean = false

    /** The entries may be shown to the app. */
    val isOpen: Boolean get() = !userStore.isLocked && !isClosed

    val visible: List<OutboxEntry> get() = if (isOpen) entries else emptyList()

    /** These entries may be sent now, or block the later ones of their subject. */
    val sendable: List<OutboxEntry>
        get() {
            val unanswered = HashSet<String?>()
            val blocked = HashSet<String>()
            return visible.filter {
                if (it.until == null && it.after in unanswered) blocked += it.pending.subject
                if (!it.isAnswered) unanswered += it.pending.mid
                !it.waitsForResume && !it.isStoredAsSent && it.pending.subject !in blocked
            }
        }

    /** A pause waits for entries with `after` too, because the earlier request may be answered at any moment. */
    private val hasUnsent: Boolean get() = (visible + heldBack.keys).any { !it.waitsForResume && !it.isStoredAsSent }

    /** Older entries may be about to be loaded, and nothing must overtake them. */
    val isLoading: Boolean get() = !isLoaded || reloads > 0

    val hasHeldBack: Boolean get() = heldBack.isNotEmpty()

    /** The client is connected, and a publish waits for the start of a subscription. */
    val isDelayed: Boolean
        get() {
            val connection = links.first.ready ?: return false
            return (visible + adding).any { !it.mayBeWritten && links.starts.mustWait(it.wait, connection) }
        }

    /** Runs [job] after the earlier jobs. It runs to its end even if the caller is cancelled. */
    fun <T> enqueue(job: suspend () -> T): Deferred<T> =
        settings.scope.async(start = CoroutineStart.UNDISPATCHED) { mutex.withLock { job() } }

    fun add(
        op: Op,
        expiresAt: Long?,
        isFromCollector: Boolean,
        reply: String? = null,
        replyMs: Long? = null,
        after: String? = null,
    ): OutboxEntry {
        val entry = OutboxEntry(op, expiresAt, settings.login.present, reply, replyMs, after)
        entry.isFromCollector = isFromCollector
        // Requests that nobody listens for are dropped, so that they cannot fill the outbox.
        for (request in visible.filter(replies::isAbandoned)) {
            discard(request)
            if (request.replyMs == 0L) lose(request, "uncertain", "nobody has listened for the end of the request")
        }
        val all = entries + adding
        if (isClosed || isClosing) throw lose(entry, "closed", "the client is closed")
        if (userStore.isLocked) throw lose(entry, "other_user", lockedError().message)
        if (entry.size > MAX_BYTES) throw lose(entry, "too_large", "a publish may have at most $MAX_BYTES bytes")
        if (exceedsLimits(all + entry)) throw lose(entry, "queue_full", "${all.size} publishes wait: try later")
        entry.waitsForResume = isPaused
        entry.wait = links.starts.newWait()
        entry.isOwn = true
        entry.hasCaller = true
        adding += entry
        if (userStore.awaitsNode) heldBack[entry] = settings.login.identity
        if (userStore.awaitsNode) changed() else store(entry)
        return entry
    }

    /** Fails a publish that is neither kept as refused nor stored. An app that ignores the call learns of that too. */
    private fun lose(entry: OutboxEntry, code: String, message: String, cause: Throwable? = null): TidewireException =
        entry.error(code, message, cause).also {
            entry.done.completeExceptionally(it)
            if (!entry.isFromCollector) settings.report(it)
        }

    private fun failHeldBack(code: String, message: String, which: (OutboxEntry) -> Boolean): Boolean {
        val failed = heldBack.keys.filter(which)
        for (entry in failed) {
            heldBack -= entry
            adding -= entry
            if (code == "aborted") {
                entry.done.completeExceptionally(entry.error(code, message))
            } else {
                lose(entry, code, message)
            }
        }
        if (failed.isNotEmpty()) changed()
        return failed.isNotEmpty()
    }

    private fun store(entry: OutboxEntry) {
        val lockGeneration = userStore.lockGeneration
        enqueue {
            val failure = runCatching { storeNew(entry, lockGeneration) }.exceptionOrNull()?.withCode("storage")
            if (failure != null) lose(entry, failure.code, failure.message, failure)
            adding -= entry
            changed()
        }
    }

    private suspend fun storeNew(entry: OutboxEntry, lockGeneration: Int) {
        load().getOrThrow()
        if (lockGeneration != userStore.lockGeneration) {
            throw if (userStore.isLocked) lockedError() else TidewireException("other_user", OTHER_USER)
        }
        if (userStore.exists) entry.author = userStore.owner
        refusedEntries.forEach(entry::inheritAttempts)
        outboxStore.add(entry).exceptionOrNull()?.let { throw it }
        entries += entry
        if (lockGeneration != userStore.lockGeneration) return userChanged()
        dropRepublished()
        restore()
    }

    private suspend fun load(): Result<Unit> = if (isLoaded) {
        Result.success(Unit)
    } else {
        outboxStore.load(entries + refusedEntries).map { all ->
            all.filterTo(entries) { it.refusal == null }
            all.filterTo(refusedEntries) { it.refusal != null }
            entries.sortBy { it.id }
            refusedEntries.sortBy { it.id }
            isLoaded = true
            dropRepublished()
        }
    }

    /**
     * Is called when older entries move into the store, or the client stops using the store. In the latter case only
     * this client's publishes go on, in memory.
     */
    fun reload() {
        reloads++
        enqueue {
            reloads--
            isLoaded = false
            if (!userStore.exists) {
                entries.retainAll { it.isOwn }
                refusedEntries.clear()
                for (entry in entries.toList()) outboxStore.removeForeign(entry)
            }
            repairSoon()
        }
    }

    private fun dropRepublished() {
        if (refusedEntries.isEmpty()) return
        val newest = (entries + refusedEntries).sortedBy { it.id }.associateBy { it.pending.mid to it.pending.subject }
        refusedEntries.filter { newest[it.pending.mid to it.pending.subject] != it }.forEach(::discard)
    }

    private fun discard(entry: OutboxEntry) {
        entries -= entry
        refusedEntries -= entry
        outboxStore.discard(entry)
    }

    fun acked(entry: OutboxEntry, acked: Acked) {
        if (entry.reply == null) discard(entry) else entry.awaitReply(settings.platform.now())
        changed()
        if (entry.reply == null) entry.done.complete(acked)
    }

    /** Deletes a request whose reply the app has received. */
    fun finish(request: OutboxEntry) {
        if (isClosed || request !in entries) return
        discard(request)
        changed()
    }

    fun refuse(entry: OutboxEntry, code: String, message: String) {
        entry.refuse(code, message, settings.platform.now())
        repairSoon()
    }

    suspend fun withdraw(mid: String): Boolean = enqueue {
        if (failHeldBack("aborted", WITHDRAWN) { it.pending.mid == mid }) return@enqueue true
        if (isClosed || load().isFailure || userStore.isHidden) return@enqueue false
        val found = entries.filter { it.pending.mid == mid }
        val isUnwritten = found.isNotEmpty() && found.all { !it.mayBeWritten && it.refusal == null }
        val isGone = isUnwritten && found.all { outboxStore.delete(it).isSuccess }
        for (entry in found) {
            if (isUnwritten) entry.isStored = false
            if (!isGone) continue
            entries -= entry
            entry.done.completeExceptionally(entry.error("aborted", WITHDRAWN))
        }
        restore()
        changed()
        isGone
    }.await()

    suspend fun dismiss(mid: String): Unit = enqueue {
        if (isClosed || load().isFailure || userStore.isHidden) return@enqueue
        refusedEntries.filter { it.pending.mid == mid }.forEach(::discard)
        // A request that the app has just made again with the id of a refused one must survive.
        val requests = entries.filter { it.pending.mid == mid && it.reply != null && it.refusal == null }
        for (request in requests.filter { it.until != null || !it.hasCaller }) {
            discard(request)
            request.done.completeExceptionally(request.error("uncertain", "the request was dismissed"))
        }
        outboxStore.flushDeletes()
        changed()
    }.await()

    /** Makes later publishes wait for [resume]. Returns whether there may be earlier ones to [drain]. */
    fun pause(): Boolean {
        releasePaused(isPaused = true)
        return hasUnsent || adding.isNotEmpty() || (wasResumed && !isLoaded)
    }

    suspend fun drain() {
        enqueue {}.await()
        pending.first { !hasUnsent }
    }

    fun resume() {
        wasResumed = true
        releasePaused(isPaused = false)
    }

    private fun releasePaused(isPaused: Boolean) {
        this.isPaused = isPaused
        for (entry in entries + adding) entry.waitsForResume = false
        changed()
    }

    /** Is called when the client has learned more about the current user's identity. */
    fun learned(isFinal: Boolean) {
        if (userStore.isUnclaimed) repairSoon()
        if (isFinal) {
            val identity = settings.login.identity
            failHeldBack("other_user", OTHER_USER) { userStore.isLocked || !heldBack.getValue(it).matches(identity) }
            heldBack.keys.toList().also { heldBack.clear() }.forEach(::store)
        }
        if (!userStore.exists && !userStore.isHidden) (entries + adding).forEach { it.author += settings.login.present }
    }

    /** Ends the wait of all callers. Stored entries are kept until their owner logs in again. */
    fun userChanged() {
        if (userStore.isLocked && settings.login.isSteady) {
            entries.filterTo(foreign) { it.isOwn && !it.mayBeWritten && it.refusal == null }
            entries.removeAll(foreign.toSet())
        }
        for (entry in entries) {
            val hadCaller = entry.hasCaller
            val error = release(entry, "other_user", OTHER_USER)
            if (!userStore.exists || (hadCaller && !entry.isStored)) settings.report(error)
            entry.isDelivering = false
        }
        if (!userStore.exists) entries.clear()
        replies.userChanged()
        changed()
    }

    fun onPossibleLoss() {
        val lost = (entries + refusedEntries).filter { it.isStored }
        for (entry in lost) entry.isStored = false
        if (lost.isNotEmpty()) repairSoon()
    }

    /** Makes sure that all entries are stored, because the process may end soon. */
    suspend fun ensureStored(): Unit = enqueue { if (!isClosed) verifyAndRepair() }.await()

    suspend fun close(isLogout: Boolean) {
        val wasClosed = isClosed
        // Otherwise the next client would deliver their replies again.
        visible.filter { it.isDelivered }.forEach(::discard)
        isClosed = true
        timer?.cancel()
        failHeldBack("closed", "the client is closed") { true }
        replies.close()
        enqueue {
            if (!wasClosed && !isLogout) verifyAndRepair() else removeForeign()
            val erased = if (isLogout) userStore.erase().await() else null
            val failure = erased?.exceptionOrNull()
            for (entry in entries) {
                // What a logout deletes is no loss, and without a store an earlier close has reported everything.
                val isAccountedFor = if (userStore.exists) entry.isStored || userStore.isLocked else wasClosed
                if (isLogout && failure == null) {
                    entry.isStored = false
                    entry.mayBeStored = false
                }
                val error = release(entry, "closed", "the client was closed before the answer")
                if (!isAccountedFor) settings.report(error)
            }
            if (isLogout) {
                entries.clear()
                refusedEntries.clear()
                show()
            }
            if (failure != null) throw failure.withCode("storage")
            if (erased?.getOrNull() == true && userStore.awaitsMove) throw TidewireException("storage", KEYLESS_STAYS)
        }.await()
    }

    /**
     * Fails the call that waits for an entry. The error has [code] only if the entry is not stored, not refused, and
     * certainly not written.
     */
    private fun release(entry: OutboxEntry, code: String, message: String): TidewireException {
        val error = when {
            userStore.exists && entry.isStored -> entry.error("stored", message)
            !entry.mayBeWritten && !entry.mayBeStored -> entry.error(entry.refusal?.code ?: code, message)
            else -> entry.error("uncertain", message)
        }
        entry.hasCaller = false
        entry.done.completeExceptionally(error)
        return error
    }

    private fun changed() {
        show()
        repairSoon()
    }

    fun show() {
        pending.value = if (userStore.isHidden) emptyList() else entries.map { it.pending }
        refused.value = if (userStore.isHidden) emptyList() else refusedEntries.mapNotNull { it.refusal }
        replies.updateWatches()
        sender.wake()
    }

    fun repairSoon() {
        if (isRepairDue) return
        isRepairDue = true
        enqueue {
            yield() // The caller may be in the middle of a change.
            isRepairDue = false
            if (!isClosed) repair()
        }
    }

    private suspend fun verifyAndRepair() {
        if (entries.isNotEmpty() || refusedEntries.isNotEmpty()) userStore.write {}.await()
        repair()
    }

    /** Brings the store in line with the entries in memory, and schedules the next repair. */
    private suspend fun repair() {
        timer?.cancel()
        failHeldBack("expired", EXPIRED) { it.isExpiredAt(settings.platform.now()) }
        removeForeign()
        if (userStore.isLocked && foreign.isEmpty()) return
        if (!userStore.isLocked && load().isSuccess) {
            outboxStore.flushDeletes()
            if (userStore.isUnclaimed) userStore.write {}.await()
            val now = settings.platform.now()
            for (entry in expiring()) if (entry.isExpiredAt(now)) entry.refuse("expired", EXPIRED, now)
            for (entry in entries.filter { it.refusal != null }) {
                if (outboxStore.save(entry).isFailure) break
                markRefused(entry)
            }
            restore()
            outboxStore.flushDeletes()
            show()
        } else if (userStore.isUnclaimed) {
            // The next load reads the owner item to tell a damaged entry from a store that fails.
            userStore.write {}.await()
        }
        scheduleRepair()
    }

    /**
     * Deletes and fails the publishes of a user who is not the owner, because they would be sent in the owner's name.
     */
    private suspend fun removeForeign() {
        for (entry in foreign.toList()) {
            if (outboxStore.removeForeign(entry)) foreign -= entry
            val error = entry.error(if (entry in foreign) "uncertain" else "other_user", lockedError().message)
            if (entry.done.completeExceptionally(error)) settings.report(error)
        }
    }

    private fun scheduleRepair() {
        val areStored = entries.all { it.isStored && it.refusal == null && !it.mustStoreAsSent } &&
            refusedEntries.all { it.isStored }
        val isRepaired = isLoaded &&
            areStored &&
            outboxStore.hasNoPendingDeletes &&
            !userStore.isUnclaimed &&
            foreign.isEmpty()
        if (isRepaired) backoff.reset()
        val expiryMs =
            (expiring() + heldBack.keys).mapNotNull { it.expiresAt?.minus(settings.platform.now()) }.minOrNull()
        val waitMs = listOfNotNull(expiryMs, if (isRepaired) null else backoff.nextMs()).minOrNull()
        if (waitMs == null || isClosed) return
        timer = settings.scope.launch {
            delay(minOf(waitMs, 30_000)) // Timers do not run while the device sleeps, so the wait is capped.
            repairSoon()
        }
    }

    private fun expiring(): List<OutboxEntry> =
        entries.filter { !userStore.isLocked && it.refusal == null && !it.isSent && it.until == null }

    /** Writes the entries that are missing from the store or outdated there. */
    private suspend fun restore() {
        for (entry in (entries + refusedEntries).filter { !it.isStored || it.isOutdated || it.mustStoreAsSent }) {
            if (outboxStore.save(entry).isFailure) return
        }
    }

    private fun markRefused(entry: OutboxEntry) {
        val refusal = checkNotNull(entry.refusal)
        entries -= entry
        if (userStore.exists) refusedEntries += entry
        while (!userStore.isHidden && exceedsLimits(refusedEntries)) {
            settings.report(refusedEntries[0].error("queue_full", "too many refused publishes are kept: call dismiss"))
            discard(refusedEntries[0])
        }
        refusedEntries.sortBy { it.id }
        show()
        val error = entry.error(refusal.code, refusal.message)
        entry.done.completeExceptionally(error)
        if (!userStore.isHidden || !userStore.exists) settings.report(error)
        if (userStore.isHidden) return
        if (entry.reply != null && !entry.hasCaller) replies.deliver(entry, null, error)
    }

    private fun exceedsLimits(all: List<OutboxEntry>): Boolean =
        all.size > MAX_COUNT || all.sumOf { it.size } > MAX_BYTES

    private companion object {
        const val MAX_COUNT = 1000
        const val MAX_BYTES = 8 shl 20 // OkHttp closes a WebSocket that has 16 MiB queued.
        const val WITHDRAWN = "the publish was withdrawn"
        const val EXPIRED = "the publish has expired"
        const val OTHER_USER = "another user has logged in before the answer"
        const val KEYLESS_STAYS =
            "data that was stored without a storeKey stays, because no node has said whether it is this user's"
    }
}
