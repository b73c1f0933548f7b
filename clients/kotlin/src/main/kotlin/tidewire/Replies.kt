package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.channels.SendChannel
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/**
 * Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
 * (a watch) finds it no matter when or on which node it begins. A request stays in the outbox until the receiver of its
 * reply calls [Outbox.finish].
 */
internal class Replies(private val links: Links, private val userStore: UserStore, private val outbox: Outbox) {
    private val platform = links.settings.platform
    private val listeners = LinkedHashSet<SendChannel<Pair<OutboxEntry, Reply>>>()
    private val watches = LinkedHashMap<OutboxEntry, Watch?>() // The request that has waited longest comes first.
    private var check: Pair<OutboxEntry, Watch>? = null

    // This user may read replies: a watch has become live, and none has been refused since.
    private var areReadable = false
    private var timer: Job? = null

    fun listen(inbox: SendChannel<Pair<OutboxEntry, Reply>>) {
        listeners += inbox
        updateWatches()
    }

    /** Removes a listener. The replies that it has not taken are watched for again. */
    fun leave(inbox: SendChannel<Pair<OutboxEntry, Reply>>) {
        listeners -= inbox
        for (request in outbox.visible) if (!request.hasCaller) request.isDelivering = false
        updateWatches()
    }

    /** Passes a request whose caller was cancelled on to the listeners. */
    fun orphan(request: OutboxEntry) {
        request.hasCaller = false
        request.isDelivered = false
        request.isDelivering = false
        updateWatches()
    }

    /**
     * Marks a reply as delivered. Returns false if the listener must not get it, because the outbox is closed or
     * locked.
     */
    fun markDelivered(request: OutboxEntry): Boolean {
        if (outbox.isOpen) request.isDelivered = true
        return outbox.isOpen
    }

    fun deliver(request: OutboxEntry, message: Message?, error: TidewireException?) {
        for (inbox in listeners) inbox.trySend(request to Reply(request.pending, message, error))
    }

    /** Returns whether a request is a week past its deadline with nobody listening, so that it only takes up space. */
    fun isAbandoned(request: OutboxEntry): Boolean =
        request.awaitsReply && !isAwaited(request) && request.isLateAt(platform.now() - ABANDONED_MS)

    /**
     * Returns whether a publish may be sent now. A request must wait until a check has shown that the user may read
     * replies, and this call starts that check.
     */
    fun allow(entry: OutboxEntry): Boolean {
        if (entry.reply == null || areReadable) return true
        if (check == null) check = entry to watch(entry) {}
        return false
    }

    fun userChanged() {
        areReadable = false
        endCheck()
    }

    fun close() {
        updateWatches()
        listeners.forEach { it.close() }
    }

    /** Rotates the limited number of watches among the requests that wait for a reply. */
    fun updateWatches() {
        val all = outbox.visible
        check?.let { (request) -> if (request !in all || request.refusal != null || request.until != null) endCheck() }
        val awaited = all.filter { it.awaitsReply && isAwaited(it) }.toSet()
        for (request in watches.keys - awaited) watches.remove(request)?.close()
        for (request in awaited - watches.keys) watches[request] = null
        val now = platform.now()
        rotate(now)
        val room = MAX_WATCHES - watches.values.count { it != null }
        for (request in watches.filterValues { it == null }.keys.take(room)) {
            watches[request] = watch(request) { seen(request, it) }
        }
        timer?.cancel()
        if (watches.isEmpty()) return
        // Timers do not run while the device sleeps, so the wait is capped.
        val waitMs = watches.keys.mapNotNull { it.until?.minus(now) }.filter { it > 0 }.fold(ROTATE_MS, ::minOf)
        timer = links.settings.scope.launch {
            delay(waitMs)
            updateWatches()
        }
    }

    private fun rotate(now: Long) {
        var excess = watches.size - MAX_WATCHES
        for ((request, watch) in watches.toList()) {
            if (watch == null) continue
            // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
            val isStale = request.isLateAt(now) && !request.isLateAt(watch.begunAt)
            val livedMs = watch.firstLive?.elapsedNow()?.inWholeMilliseconds ?: 0
            if (!isStale && (livedMs < ROTATE_MS || excess-- <= 0)) continue
            watches.remove(request)?.close()
            watches[request] = null
        }
    }

    private fun isAwaited(request: OutboxEntry): Boolean = request.hasCaller || listeners.isNotEmpty()

    private fun seen(request: OutboxEntry, reply: Message?) {
        if (reply != null) {
            request.isDelivering = true
            request.isDelivered = request.hasCaller
            if (request.hasCaller) request.done.complete(reply) else deliver(request, reply, null)
        } else if (request.isLateAt(checkNotNull(watches[request]).begunAt)) {
            outbox.refuse(request, "expired", "no reply has come at ${request.reply} in its time")
        }
    }

    private fun watch(request: OutboxEntry, seen: (Message?) -> Unit): Watch = Watch(
        links,
        checkNotNull(request.reply),
        author = { if (userStore.exists) userStore.owner else request.author },
        seen = { reply ->
            areReadable = true
            endCheck()
            seen(reply)
            outbox.show()
        },
        denied = { error ->
            areReadable = false
            outbox.refuse(request, error.code, "cannot read the reply at ${request.reply}: ${error.message}")
            outbox.show()
        },
    ).apply { attach() }

    private fun endCheck() {
        check?.second?.close()
        check = null
    }

    private companion object {
        const val MAX_WATCHES = 64 // A node limits the subscriptions of a session, and the app needs some too.
        const val ROTATE_MS = 5000L // A live watch gives way to waiting requests after this time.
        const val ABANDONED_MS = 7 * 86_400_000L
    }
}
