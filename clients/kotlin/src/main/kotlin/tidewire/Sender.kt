package tidewire

/**
 * Sends the entries of the outbox.
 *
 * 1. The time of each attempt is stored before the attempt is made. The node needs these times to search Kafka for a
 *    duplicate.
 * 2. A publish is sent before the answers to earlier ones of its subject only if these are all in flight, and the
 *    [Pipeline] admits it. [sendWithoutWaiting] is the one exception.
 * 3. A publish is sent only in its author's name, and a stored publish is never dropped for a missing or bad token.
 * 4. A publish blocks its subject while it waits for the start of an earlier subscription.
 */
internal class Sender(
    private val links: Links,
    private val userStore: UserStore,
    private val outboxStore: OutboxStore,
    private val outbox: Outbox,
) : Rider {
    private val settings = links.settings
    private val started = LinkedHashSet<OutboxEntry>() // These entries are being sent on the current connection.
    private val isLastChance: Boolean get() = outbox.isClosing && !userStore.exists

    /** Is called when the sendable entries have changed. */
    fun wake() {
        val sendable = outbox.sendable
        links.first.ready?.pipeline?.retain(sendable.mapTo(HashSet()) { it.pending.subject })
        if (sendable.isEmpty() && !outbox.hasHeldBack && !(outbox.isOpen && userStore.awaitsMove)) {
            broke(null)
            links.leave(links.first, this)
        } else {
            started.retainAll(sendable.toSet())
            links.first.add(this)
        }
    }

    override fun opened(connection: Connection) {
        if (outbox.isLoading) return
        val seen = HashSet<String>()
        val blocked = HashSet<String>()
        for (entry in outbox.sendable) {
            val isBehind = !seen.add(entry.pending.subject)
            // Only the first unsent entry of a subject is considered, so that attempts are stored and sent in order.
            if (entry.isSent || !blocked.add(entry.pending.subject) || entry in started) continue
            if (isBehind && !mayFollow(connection, entry)) continue
            started += entry
            sendAfter(0, connection, entry)
        }
    }

    private fun mayFollow(connection: Connection, entry: OutboxEntry): Boolean =
        !isLastChance && connection.pipeline.admits(entry.pending.subject, entry.size)

    private fun sendAfter(ms: Long, connection: Connection, entry: OutboxEntry, mayOvertake: Boolean = false) {
        connection.launch(ms) { outbox.enqueue { send(connection, entry, mayOvertake) }.await() }
    }

    private suspend fun send(connection: Connection, entry: OutboxEntry, mayOvertake: Boolean) {
        if (!maySend(connection, entry)) return
        val earlier = outbox.sendable.takeWhile { it != entry }.filter { it.pending.subject == entry.pending.subject }
        val isBehind = earlier.isNotEmpty() && !mayOvertake
        if (isBehind && !(earlier.all { it.isSent } && mayFollow(connection, entry))) {
            started -= entry // The sender is woken again when an earlier entry has its answer.
            return
        }
        if (entry.isOvertaken) return outbox.refuse(entry, "unavailable", OVERTAKEN)
        val most = connection.maxFrameBytes - ENVELOPE - connection.pipeline.envelope
        if (entry.size > most) return outbox.refuse(entry, "too_large", "a publish may have $most bytes")
        if (!outbox.replies.allow(entry) || links.starts.mustWait(entry.wait, connection)) {
            started -= entry // The sender is woken again when the permission check or the wait ends.
            return
        }
        val skew = connection.skew
            ?: return outbox.refuse(entry, "unavailable", "the node is too old to recognise a retry: upgrade it")
        storeAndSend(connection, entry, skew, isBehind)
    }

    private suspend fun storeAndSend(connection: Connection, entry: OutboxEntry, skew: Long, isBehind: Boolean) {
        val pipeline = connection.pipeline
        val expires = entry.expiresAt?.takeIf { pipeline.isSupported }?.plus(skew)
        val op = entry.attempt(settings.platform.now() + skew)
        val attempt = pipeline.begin(entry.pending.subject, entry.size, isBehind)
        if (outboxStore.save(entry).isFailure) {
            attempt.cancel()
            entry.undoAttempt()
            return sendAfter(STORE_PAUSE_MS, connection, entry)
        }
        if (attempt.isObsolete) started -= entry
        if (!maySend(connection, entry)) {
            attempt.cancel()
            return undoAttempt(entry)
        }
        entry.isSent = true
        val id = connection.ask(op.with("follows" to attempt.follows, "expires" to expires)) {
            attempt.answered(isAcked = it.kind == "acked")
            if (it.kind == "acked") acked(entry, it) else failed(connection, entry, it)
        }
        attempt.sent(id)
        if (isLastChance && !isBehind) return sendWithoutWaiting(connection, entry)
        if (pipeline.isPipelined(entry.pending.subject)) opened(connection)
    }

    /** Sends a subject's next publish before the answer, since no store keeps it. The node keeps their order. */
    private fun sendWithoutWaiting(connection: Connection, previous: OutboxEntry) {
        val later = outbox.sendable.dropWhile { it != previous }.drop(1)
            .filter { it.pending.subject == previous.pending.subject }
        val next = later.firstOrNull { it.refusal == null && !it.isExpiredAt(settings.platform.now()) } ?: return
        if (next.reply != null || !started.add(next)) return
        previous.isOvertaken = true
        sendAfter(0, connection, next, mayOvertake = true)
    }

    /**
     * Returns whether an attempt may start now. If the entry has expired or its author is not logged in, this also
     * handles that.
     */
    private fun maySend(connection: Connection, entry: OutboxEntry): Boolean {
        if (connection != links.first.ready || entry !in started || entry.refusal != null) return false
        if (entry.until != null) return false
        if (userStore.exists) entry.author = userStore.owner
        when {
            entry.isExpiredAt(settings.platform.now()) -> {
                started -= entry
                outbox.repairSoon()
            }
            connection.speaksFor(entry.author) -> return true
            userStore.exists -> awaitToken(connection, entry, TidewireException("unauthenticated", NOBODY))
            else -> outbox.refuse(entry, "other_user", "the author of the publish has logged out")
        }
        return false
    }

    /** Undoes the attempt in the store too, or the next process would consider the publish uncertain. */
    private fun undoAttempt(entry: OutboxEntry) {
        entry.undoAttempt()
        entry.isOutdated = true
        outbox.repairSoon()
    }

    private fun acked(entry: OutboxEntry, answer: Op) {
        val acked = Acked(
            mid = entry.pending.mid,
            partition = requireNotNull(answer.number("partition")).toInt(),
            offset = requireNotNull(answer.number("offset")),
            position = answer["pos"]?.let(::parsePosition),
            isDuplicate = answer.flag("duplicate") == true,
        )
        entry.isSent = false
        outbox.acked(entry, acked)
    }

    private fun failed(connection: Connection, entry: OutboxEntry, answer: Op) {
        val error = answer.toException()
        val waitMs = answer.retryMs
        entry.isSent = false
        if (error.code == "unavailable") outbox.repairSoon() else undoAttempt(entry)
        when {
            error.code == "skipped" -> started -= entry // The repair wakes the sender.
            waitMs != null -> sendAfter(waitMs, connection, entry)
            error.code == "unauthenticated" && settings.login.hasFunction -> awaitToken(connection, entry, error)
            error.code == "forbidden" && entry.after != null && entry.forbiddenRetries < FORBIDDEN_RETRY_MS.size ->
                sendAfter(FORBIDDEN_RETRY_MS[entry.forbiddenRetries++], connection, entry)
            else -> outbox.refuse(entry, error.code, error.message)
        }
    }

    private fun awaitToken(connection: Connection, entry: OutboxEntry, error: TidewireException) {
        settings.report(error)
        connection.renew()
        sendAfter(TOKEN_PAUSE_MS, connection, entry)
    }

    override fun broke(closeCode: Int?) {
        val sent = started.filter { it.isSent }
        started.clear()
        for (entry in sent) entry.isSent = false
        val largest = sent.maxByOrNull { it.size } ?: return
        outbox.repairSoon() // The entries may have expired while they waited for their answers.
        // A proxy may have a lower frame limit than the node. Unless it is refused, the oversized publish would close
        // every new connection and block the others.
        if (closeCode == 1009 || closeCode == 1007) {
            largest.undoAttempt()
            outbox.refuse(largest, "too_large", "the connection was closed with $closeCode for this publish")
        }
    }

    private companion object {
        const val STORE_PAUSE_MS = 2000L
        const val TOKEN_PAUSE_MS = 5000L
        const val OVERTAKEN = "a later publish was sent, so a retry could change their order"
        const val NOBODY = "publishes wait until their author is logged in again"

        // Topics have no common order, so the row that permits a request with `after` may reach the node after the
        // reply to the earlier one.
        val FORBIDDEN_RETRY_MS = listOf(50L, 200L, 800L, 3200L)
    }
}
