package tidewire

internal const val DAY_MS = 86_400_000L

/** The name of a list's usage item ends with this suffix. */
internal const val USAGE_SUFFIX = "-use"

/**
 * Records how the app uses a stored list, in a small item of its own. A list of format 1 has none until it is used.
 *
 * @property usedAt the time of the last use, in unix milliseconds.
 * @property launches how many earlier launches of the app have used the list.
 * @property isUnconfirmed whether the rows were loaded for display, and the app is not known to have survived that.
 */
internal data class ListUsage(val query: Query, val usedAt: Long, val launches: Long, val isUnconfirmed: Boolean) {
    /**
     * The eviction score is [usedAt] plus this bonus. The lowest score is evicted first, so one-off searches do not
     * displace the lists that the app opens at each launch.
     */
    val bonusMs: Long get() = DAY_MS * (minOf(launches, 7) + if (query.filter == null) 1 else 0)

    val json: Op
        get() = opOf("subject" to query.subject, "filter" to query.filter, "order" to query.order.wire)
            .with("limit" to query.limit, "used" to usedAt, "starts" to launches, "marked" to isUnconfirmed)

    companion object {
        /** Returns null if the text is corrupt. */
        fun parse(text: String): ListUsage? = runCatching {
            val op = parseOp(text)
            val order = Order.entries.first { it.wire == op.text("order") }
            val subject = checkNotNull(op.text("subject"))
            val query = Query(subject, op.text("filter"), order, op.number("limit")?.toInt(), 0)
            ListUsage(query, op.number("used") ?: 0, op.number("starts") ?: 0, op.flag("marked") == true)
        }.getOrNull()
    }
}
