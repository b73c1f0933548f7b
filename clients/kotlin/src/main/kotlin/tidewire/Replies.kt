package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.channels.SendChannel
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/**
 * Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
 * (a watch) finds it no matter when or on which node it begins. A request stays in the outbox until the receiver of its
 * reply calls [Outbox.finish].
 *
 * If more requests wait than there may be watches, they take turns, and an urgent one goes first. One more
 * subscription, to all new replies of the user, then tells which are urgent.
 */
internal class Replies(private val links: Links, private val userStore: UserStore, private val outbox: Outbox) {
    private val platform = links.settings.platform
    private val listeners = LinkedHashSet<SendChannel<Pair<OutboxEntry, Reply>>>()
    private val watches = LinkedHashMap<OutboxEntry, Watch?>() // The request that has waited longest comes first.
    private val limit = WatchLimit(platform.monotonic)
    private var check: Pair<OutboxEntry, Watch>? = null
    private var newReplies: NewReplies? = null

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
     * hidden.
     */
    fun markDelivered(request: OutboxEntry): Boolean {
        val isShown = outbox.isOpen && !userStore.isHidden
        if (isShown) request.isDelivered = true else request.isDelivering = false
        return isShown
    }

    fun deliver(request: OutboxEntry, message: Message?, error: TidewireException?) {
        for (inbox in listeners) inbox.trySend(request to Reply(request.pending, message, error))
    }

    /** Returns whether a request is a week past its deadline with nobody listening, so that it only takes up space. */
    fun isAbandoned(request: OutboxEntry): Boolean =
        request.awaitsReply && !hasReceiver(request) && request.isLateAt(platform.now() - ABANDONED_MS)

    /**
     * Returns whether a publish may be sent now. A request must wait until a check has shown that the user may read
     * replies, and this call starts that check.
     */
    fun allow(entry: OutboxEntry): Boolean {
        if (entry.reply == null || areReadable) return true
        if (check == null) check = entry to watch(entry) {}
        return false
    }

    /** Frees subscriptions, because the cluster has refused one to [subject] with `limit`. */
    fun limited(subject: String, isTemporary: Boolean) {
        val active = watches.filterValues { it != null }.keys
        // A final refusal may be about a list that is too long, which no free subscription helps.
        if (!isTemporary && active.size <= FEW) return
        val isExhausted = limit.reduce(active.size + (if (newReplies == null) 0 else 1))
        val (live, others) = active.partition { watches[it]?.isLive == true }
        for (request in (live + others).drop(limit.size)) {
            if (request in others) request.isUrgent = true
            requeue(request)
        }
        if (isExhausted && active.any { it.reply == subject }) {
            watches.keys.filter { it.isLateAt(platform.now()) }.forEach(::giveUp)
        }
        if (check?.first?.reply == subject) checkLimited()
        outbox.show()
    }

    private fun checkLimited() {
        for (entry in outbox.sendable) {
            if (entry.reply == null || entry.until != null || entry.refusal != null || entry.isSent) continue
            val since = entry.limitedSince ?: platform.monotonic.markNow()
            entry.limitedSince = since
            if (since.elapsedNow().inWholeMilliseconds >= (entry.replyMs ?: 0L)) giveUp(entry)
        }
    }

    private fun giveUp(request: OutboxEntry) {
        val message = "cannot read the reply at ${request.reply} in its time: the limit of subscriptions is reached"
        outbox.refuse(request, "limit", message)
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
        val needed = all.mapNotNull { it.after }.toSet()
        val awaited = all
            .filter { it.awaitsReply && (hasReceiver(it) || (!it.isAnswered && it.pending.mid in needed)) }
            .toSet()
        for (request in watches.keys - awaited) watches.remove(request)?.close()
        for (request in awaited - watches.keys) requeue(request.apply { isUrgent = true })
        val now = platform.now()
        rotate(now)
        updateNewReplies()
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
        for ((request, watch) in watches.toList()) {
            // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
            if (!request.isLateAt(now) || (watch != null && request.isLateAt(watch.begunAt))) continue
            request.isUrgent = true
            if (watch != null) requeue(request)
        }
        val (urgent, others) = watches.filterValues { it == null }.keys.partition { it.isUrgent }
        val waiting = urgent.size + others.size
        var room = limit.size - (watches.size - waiting)
        // A new request must not wait until all old ones have had their turn.
        val next = (if (waiting > room) urgent.asReversed() else urgent) + others
        for ((request, watch) in watches.toList()) {
            val livedMs = watch?.firstLive?.elapsedNow()?.inWholeMilliseconds ?: continue
            if (room >= (if (livedMs < ROTATE_MS) urgent.size else waiting)) continue
            requeue(request)
            room++
        }
        for (request in next.take(room)) {
            request.isUrgent = false
            watches[request] = watch(request) { seen(request, it) }
        }
    }

    private fun requeue(request: OutboxEntry) {
        watches.remove(request)?.close()
        watches[request] = null
    }

    private fun updateNewReplies() {
        // The subscription needs a connection of its own, so it is not closed as soon as all requests fit again.
        // It must not take the last place from the watches.
        if (watches.size <= limit.size / 2 || limit.size == 1) {
            newReplies?.detach()
            newReplies = null
        } else if (watches.size > limit.size && newReplies == null) {
            newReplies = NewReplies(links, watches.keys.last(), ::markUrgent).apply { attach() }
        }
    }

    /** Marks the requests with this reply subject, or all of them. */
    private fun markUrgent(reply: String?) {
        for (request in watches.keys.filter { reply == null || it.reply == reply }) {
            request.isUrgent = true
            if (watches[request] == null) requeue(request)
        }
        updateWatches()
    }

    private fun hasReceiver(request: OutboxEntry): Boolean = request.hasCaller || listeners.isNotEmpty()

    private fun seen(request: OutboxEntry, reply: Message?) {
        if (reply != null) {
            request.isAnswered = true
            if (!hasReceiver(request)) return
            request.isDelivering = true
            request.isDelivered = request.hasCaller
            if (request.hasCaller) request.done.complete(reply) else deliver(request, reply, null)
        } else if (request.isLateAt(checkNotNull(watches[request]).begunAt)) {
            outbox.refuse(request, "expired", "no reply has come at ${request.reply} in its time, or it is unreadable")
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
        unreadable = {
            request.stopWaiting(platform.now())
            updateWatches()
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
        const val FEW = 8
        const val ROTATE_MS = 5000L // A live watch gives way to waiting requests after this time.
        const val ABANDONED_MS = 7 * 86_400_000L
    }
}
