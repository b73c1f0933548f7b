package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.channels.SendChannel
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/**
 * Looks for the replies to requests, and gives them to callers and listeners. A reply is state, so it does not matter
 * when or on which node a watch begins. A request stays in the outbox until its receiver calls [Outbox.finish].
 */
internal class Replies(private val links: Links, private val shelf: Shelf, private val outbox: Outbox) {
    private val listeners = LinkedHashSet<SendChannel<Pair<Letter, Reply>>>()
    private val turns = LinkedHashMap<Letter, Watch?>() // the request that has waited longest is first
    private var check: Pair<Letter, Watch>? = null
    private var areReadable = false // a watch has been live, and none was refused since
    private var timer: Job? = null

    fun listen(inbox: SendChannel<Pair<Letter, Reply>>) {
        listeners += inbox
        review()
    }

    /** What a listener has not taken is looked for again. */
    fun leave(inbox: SendChannel<Pair<Letter, Reply>>) {
        listeners -= inbox
        for (request in outbox.shown) if (!request.hasCaller) request.isTold = false
        review()
    }

    /** The caller was cancelled, so listeners get the reply. */
    fun orphan(request: Letter) {
        request.hasCaller = false
        request.isHandedOver = false
        request.isTold = false
        review()
    }

    /** Returns whether a listener may still hear of a request. */
    fun handOver(request: Letter): Boolean {
        if (outbox.isOpen) request.isHandedOver = true
        return outbox.isOpen
    }

    fun tell(request: Letter, message: Message?, error: TidewireException?) {
        for (inbox in listeners) inbox.trySend(request to Reply(request.pending, message, error))
    }

    /** Returns whether a request has waited so long for a listener that it only takes room. */
    fun isUnheard(request: Letter): Boolean =
        request.awaitsReply && !isAwaited(request) && request.isLateAt(System.currentTimeMillis() - UNHEARD_MS)

    /** Returns whether a publish may be sent. If not, its reply could be unreadable, and that is being found out. */
    fun allow(letter: Letter): Boolean {
        if (letter.reply == null || areReadable) return true
        if (check == null) check = letter to watch(letter) {}
        return false
    }

    fun userChanged() {
        areReadable = false
        endCheck()
    }

    fun close() {
        review()
        listeners.forEach { it.close() }
    }

    /** Ends the watches whose turn is over, and begins those that are due. */
    fun review() {
        val all = outbox.shown
        check?.let { (request) -> if (request !in all || request.refusal != null || request.until != null) endCheck() }
        val awaited = all.filter { it.awaitsReply && isAwaited(it) }.toSet()
        for (request in turns.keys - awaited) turns.remove(request)?.close()
        for (request in awaited - turns.keys) turns[request] = null
        val now = System.currentTimeMillis()
        endTurns(now)
        val room = MAX_WATCHES - turns.values.count { it != null }
        for (request in turns.filterValues { it == null }.keys.take(room)) {
            turns[request] = watch(request) { seen(request, it) }
        }
        timer?.cancel()
        if (turns.isEmpty()) return
        // Timers stand still while the device sleeps, so none is trusted for long.
        val waitMs = turns.keys.mapNotNull { it.until?.minus(now) }.filter { it > 0 }.fold(TURN_MS, ::minOf)
        timer = links.settings.scope.launch {
            delay(waitMs)
            review()
        }
    }

    private fun endTurns(now: Long) {
        var crowd = turns.size - MAX_WATCHES
        for ((request, watch) in turns.toList()) {
            if (watch == null) continue
            // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
            val isStale = request.isLateAt(now) && !request.isLateAt(watch.begunAt)
            val livedMs = watch.firstLive?.elapsedNow()?.inWholeMilliseconds ?: 0
            if (!isStale && (livedMs < TURN_MS || crowd-- <= 0)) continue
            turns.remove(request)?.close()
            turns[request] = null
        }
    }

    private fun isAwaited(request: Letter): Boolean = request.hasCaller || listeners.isNotEmpty()

    private fun seen(request: Letter, reply: Message?) {
        if (reply != null) {
            request.isTold = true
            request.isHandedOver = request.hasCaller
            if (request.hasCaller) request.done.complete(reply) else tell(request, reply, null)
        } else if (request.isLateAt(checkNotNull(turns[request]).begunAt)) {
            outbox.refuse(request, "expired", "no reply has come at ${request.reply} in its time")
        }
    }

    private fun watch(request: Letter, seen: (Message?) -> Unit): Watch = Watch(
        links,
        checkNotNull(request.reply),
        author = { if (shelf.exists) shelf.owner else request.author },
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
        const val MAX_WATCHES = 64 // a session has a limit, and the app needs subscriptions too
        const val TURN_MS = 5000L // for how long a watch keeps its place while others wait
        const val UNHEARD_MS = 7 * 86_400_000L
    }
}
