package tidewire

/**
 * Sends the letters of the outbox.
 *
 * 1. The time of each attempt is stored before it is made: the node looks for repeats there.
 * 2. Only the first publish of each subject is under way.
 * 3. A publish is sent only under its author, and a missing or bad token never empties a stored outbox.
 */
internal class Sender(
    private val links: Links,
    private val shelf: Shelf,
    private val bag: Mailbag,
    private val outbox: Outbox,
) : Rider {
    private val settings = links.settings
    private val started = HashSet<Letter>() // on the current connection

    /** The letters that are due have changed. */
    fun wake() {
        val due = outbox.due
        if (due.isEmpty()) {
            broke(null)
            links.leave(links.first, this)
        } else {
            started.retainAll(due.toSet())
            links.first.add(this)
        }
    }

    override fun opened(connection: Connection) {
        for (letter in outbox.due.distinctBy { it.pending.subject }) {
            if (started.add(letter)) sendAfter(0, connection, letter)
        }
    }

    private fun sendAfter(ms: Long, connection: Connection, letter: Letter) {
        connection.launch(ms) { outbox.inTurn { send(connection, letter) }.await() }
    }

    private suspend fun send(connection: Connection, letter: Letter) {
        if (!mayGo(connection, letter)) return
        val most = connection.maxFrameBytes - ENVELOPE
        if (letter.size > most) return outbox.refuse(letter, "too_large", "a publish may have $most bytes")
        if (!outbox.replies.allow(letter)) {
            started -= letter // the end of the check wakes the sender
            return
        }
        val op = letter.attempt(System.currentTimeMillis(), connection.skew)
            ?: return outbox.refuse(letter, "uncertain", "this node cannot look for an earlier attempt: upgrade it")
        if (bag.save(letter).isFailure) {
            letter.takeBack()
            return sendAfter(STORE_PAUSE_MS, connection, letter)
        }
        if (!mayGo(connection, letter)) return takeBack(letter)
        letter.isSent = true
        connection.ask(op) { if (it.kind == "acked") acked(letter, it) else failed(connection, letter, it) }
    }

    /** Returns whether an attempt may start now, and otherwise sees to what becomes of the letter. */
    private fun mayGo(connection: Connection, letter: Letter): Boolean {
        if (connection != links.first.ready || letter !in started || letter.refusal != null) return false
        if (letter.until != null) return false
        if (shelf.exists) letter.author = shelf.owner
        when {
            letter.isExpired -> {
                started -= letter
                outbox.mendSoon()
            }
            connection.speaksFor(letter.author) -> return true
            shelf.exists -> awaitToken(connection, letter, TidewireException("unauthenticated", NOBODY))
            else -> outbox.refuse(letter, "other_user", "the author of the publish has logged out")
        }
        return false
    }

    /** The store learns it too, or the next process would take the publish for uncertain. */
    private fun takeBack(letter: Letter) {
        letter.takeBack()
        letter.isOutdated = true
        outbox.mendSoon()
    }

    private fun acked(letter: Letter, answer: Op) {
        val acked = Acked(
            mid = letter.pending.mid,
            partition = requireNotNull(answer.number("partition")).toInt(),
            offset = requireNotNull(answer.number("offset")),
            position = answer["pos"]?.let(::parsePosition),
            isDuplicate = answer.flag("duplicate") == true,
        )
        letter.isSent = false
        outbox.acked(letter, acked)
    }

    private fun failed(connection: Connection, letter: Letter, answer: Op) {
        val error = answer.toException()
        val waitMs = answer.retryMs
        letter.isSent = false
        if (error.code == "unavailable") outbox.mendSoon() else takeBack(letter)
        when {
            waitMs != null -> sendAfter(waitMs, connection, letter)
            error.code == "unauthenticated" && settings.login.hasFunction -> awaitToken(connection, letter, error)
            else -> outbox.refuse(letter, error.code, error.message)
        }
    }

    private fun awaitToken(connection: Connection, letter: Letter, error: TidewireException) {
        settings.report(error)
        connection.renew()
        sendAfter(TOKEN_PAUSE_MS, connection, letter)
    }

    override fun broke(closeCode: Int?) {
        val sent = started.filter { it.isSent }
        started.clear()
        for (letter in sent) letter.isSent = false
        val largest = sent.maxByOrNull { it.size } ?: return
        outbox.mendSoon() // they may have expired while they waited for their answers
        // A proxy may have a lower limit than the node. That publish would block the others for ever.
        if (closeCode == 1009 || closeCode == 1007) {
            largest.takeBack()
            outbox.refuse(largest, "too_large", "the connection was closed with $closeCode for this publish")
        }
    }

    private companion object {
        const val STORE_PAUSE_MS = 2000L
        const val TOKEN_PAUSE_MS = 5000L
        const val NOBODY = "publishes wait until their author is logged in again"
    }
}
