package tidewire

/**
 * A subscription to all new replies of the user. It tells which of many requests must be watched next. That only saves
 * time, so a refusal just ends it.
 *
 * @param mayHaveCome is called with the subject of each new reply, or with null if any reply may have been missed.
 */
internal class NewReplies(links: Links, request: OutboxEntry, private val mayHaveCome: (String?) -> Unit) :
    Subscription(links, patternOf(request)) {
    override fun request() = opOf()

    override fun onSubbed(answer: Op, at: Cursor, gap: String?) {}

    override fun onMessage(message: Message, at: Cursor, size: Int) = mayHaveCome(message.subject)

    override fun onProgress(op: Op, at: Cursor) {
        if (op.kind != "at") mayHaveCome(null)
    }

    override fun onRefused(error: TidewireException) {}
}

/** Replaces the message id at the end of a reply's subject with a wildcard. */
private fun patternOf(request: OutboxEntry): String =
    checkNotNull(request.reply).split('/').dropLast(request.pending.mid.split('/').size).joinToString("/") + "/*"
