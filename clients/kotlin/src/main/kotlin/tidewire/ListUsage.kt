package tidewire

internal const val DAY_MS = 86_400_000L

/** The end of the name of a list's [Card]. */
internal const val USAGE_SUFFIX = "-use"

/**
 * The small entry beside a stored list. A list of the first format has none until it is used.
 *
 * @property usedAt in unix milliseconds.
 * @property starts how many earlier starts of the app have used the list.
 * @property isMarked its rows were shown, and the app is not known to have survived that.
 */
internal data class ListUsage(val query: Query, val usedAt: Long, val launches: Long, val isUnconfirmed: Boolean) {
    /** What the list is worth beyond the time of its last use: habits count for more than passing searches. */
    val bonusMs: Long get() = DAY_MS * (minOf(launches, 7) + if (query.filter == null) 1 else 0)

    val json: Op
        get() = opOf("subject" to query.subject, "filter" to query.filter, "order" to query.order.wire)
            .with("limit" to query.limit, "used" to usedAt, "starts" to launches, "marked" to isUnconfirmed)

    companion object {
        /** Returns null for a broken text. */
        fun parse(text: String): ListUsage? = runCatching {
            val op = parseOp(text)
            val order = Order.entries.first { it.wire == op.text("order") }
            val subject = checkNotNull(op.text("subject"))
            val query = Query(subject, op.text("filter"), order, op.number("limit")?.toInt(), 0)
            ListUsage(query, op.number("used") ?: 0, op.number("starts") ?: 0, op.flag("marked") == true)
        }.getOrNull()
    }
}
