package tidewire

/** What lists and records share: a `sub` that is sent on each connection, and its vector. */
internal abstract class Subscription(protected val links: Links, val subject: String) : Rider {
    /** Everything up to here has arrived. Null: the next `sub` starts anew. */
    protected var at: Cursor? = null

    /** Null while detached. */
    protected var link: Link? = null
        private set

    private var id: Long? = null // of the `sub` that counts
    private var isAccepted = false // until then, what comes for the subject belongs to an earlier `sub`
    private var wasRefused = false // the node did not take the vector
    protected var wasDenied = false // and not accepted since, so the stored lists are deleted already
    private var reportedStale: Long? = null // The node has reported this time for the current `sub`.

    /** What has arrived may lack the changes after this unix time. It is null while the subscription is fresh. */
    protected val staleSince: Long? get() = earlier(reportedStale, link?.ready?.lateness?.since)

    /** A `sub` has been written on the current connection, and is not refused. */
    protected val isAsked: Boolean get() = id != null

    /** It asks again after any `limit`, also after that of a session, which has no `retry_ms`. */
    protected open val outlastsLimit: Boolean = false

    /** Returns the fields of the next `sub`, except subject and vector. */
    protected abstract fun request(): Op

    /** The node has accepted the `sub`. [gap] says why it does not continue from the vector. */
    protected abstract fun onSubbed(answer: Op, at: Cursor, gap: String?)

    protected abstract fun onMessage(message: Message, at: Cursor, size: Int)

    /** `live`, `at` or `gap` has moved the vector. */
    protected abstract fun onProgress(op: Op, at: Cursor)

    /** Nothing comes until the next [onSubbed]. */
    protected open fun onBreak() {}

    /** The cluster has refused or ended the subscription, which is detached now. */
    protected abstract fun onRefused(error: TidewireException)

    fun attach() {
        link = links.take(subject)
        link?.add(this)
    }

    fun detach() {
        val old = link ?: return
        unsubscribe()
        link = null
        links.leave(old, this)
    }

    /** Replaces the `sub` on the same connection. */
    protected fun subscribeAgain() {
        unsubscribe()
        link?.ready?.let(::opened)
    }

    private fun unsubscribe() {
        if (id != null) link?.ready?.ask(opOf("op" to "unsub", "subject" to subject)) {}
        broke(null)
    }

    override fun opened(connection: Connection) {
        if (connection != link?.ready || id != null) return
        id = connection.ask(request().with("op" to "sub", "subject" to subject, "resume" to at?.json)) { answer ->
            if (connection == link?.ready && answer.number("id") == id) {
                if (answer.kind == "subbed") accepted(answer) else failed(connection, answer)
            }
        }
    }

    private fun accepted(answer: Op) {
        val start = Cursor.of(answer.getValue("at"))
        val gap = if (wasRefused) "refused" else "${answer.text("gap")}".takeIf { answer.flag("recovered") == false }
        at = start
        isAccepted = true
        reportedStale = null
        wasRefused = false
        wasDenied = false
        onSubbed(answer, start, gap)
    }

    private fun failed(connection: Connection, answer: Op) {
        id = null
        val error = answer.toException()
        val isLimit = error.code == "limit"
        val retryMs = answer.retryMs ?: 5000L.takeIf { isLimit && outlastsLimit }
        // A token that was good has just expired, and the next connection gets a fresh one.
        val waitMs = if (error.code == "unauthenticated" && connection.hasToken) 5000 else retryMs
        if (waitMs != null) {
            askLater(connection, waitMs, error)
        } else if (error.code == "bad_request" && at != null) {
            at = null // the topic was created again with fewer partitions
            wasRefused = true
            opened(connection)
        } else {
            refused(error)
        }
        if (isLimit) links.limited(subject, waitMs != null)
    }

    private fun askLater(connection: Connection, waitMs: Long, error: TidewireException) {
        links.settings.report(error)
        putOff(error)
        connection.launch(waitMs) { opened(connection) }
    }

    override fun broke(closeCode: Int?) {
        id = null
        isAccepted = false
        onBreak()
    }

    override fun heard(op: Op, frame: String) {
        val before = at?.takeIf { isAccepted } ?: return
        val about = op.text("subject") ?: return
        if (if (op.kind == "msg") !covers(subject, about) else about != subject) return
        when (op.kind) {
            "msg" -> {
                val message = Message(op, frame)
                if (before.has(message.position)) return
                onMessage(message, before.put(listOf(message.position)).also { at = it }, frame.length)
            }
            "live", "at", "gap" -> onProgress(op, before.after(op).also { at = it })
            "unsubbed" -> ended("${op.text("reason")}", op.retryMs)
            "stale" -> report(links.settings.platform.ago(op.number("behind_ms") ?: 0))
            "fresh" -> report(null)
        }
    }

    private fun report(since: Long?) {
        reportedStale = since
        freshnessChanged()
    }

    private fun ended(reason: String, waitMs: Long?) {
        broke(null)
        val connection = link?.ready ?: return
        val message = "the node has ended the subscription to $subject"
        when {
            waitMs != null -> askLater(connection, waitMs, TidewireException("unavailable", message))
            reason == "state" -> opened(connection)
            else -> refused(TidewireException(reason, message))
        }
    }

    private fun refused(error: TidewireException) {
        detach()
        onRefused(error)
        if (!error.isDenial || wasDenied) return
        wasDenied = true
        links.denied(subject)
    }
}
