package tidewire

/**
 * Holds cached rows that a list shows until it is live. They come from another list, or are the start of a list that
 * has outgrown its limit. They have no vector, so the list cannot resume from them.
 */
internal class Fallback(
    private val rows: Collection<Message>,
    private val isPartial: Boolean,
    val asOf: Long,
    private val limit: Int?,
) {
    var records: Map<String, Message> = emptyMap()
        private set

    val hasMore: Boolean get() = isPartial || records.size < rows.size

    init {
        extend()
    }

    /** Shows another page. Returns false if it has none. */
    fun extend(): Boolean {
        if (records.size == rows.size) return false
        records = rows.take(records.size + (limit ?: rows.size)).associateBy { it.subject }
        return true
    }
}

/** Returns fallback rows for [query] from the newest stored list that can answer it, or null if there is none. */
internal fun ListCache.findFallback(query: Query): Fallback? = covering(query).asSequence().mapNotNull { source ->
    val list = Layers(source.storedName).read(store) ?: return@mapNotNull null
    val found = list.records.values.filter { covers(query.subject, it.subject) }
    val isComplete = list.next == null || query.subject in list.records
    if (!isComplete && (source.order != query.order || found.isEmpty())) return@mapNotNull null
    val rows = Rows(query.order)
    rows.add(Page(found.map(::Row), null, list.at))
    Fallback(rows.records.values, !isComplete, list.asOf, query.limit)
}.maxByOrNull { it.asOf }
