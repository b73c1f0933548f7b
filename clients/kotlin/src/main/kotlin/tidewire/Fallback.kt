package tidewire

/** Rows without a vector, which a list shows until it is live: the first of too many, or those of another list. */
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

/** Returns what the newest stored list that can answer [query] has for it. */
internal fun ListCache.findFallback(query: Query): Fallback? = covering(query).asSequence().mapNotNull { source ->
    val list = Layers(source.storedName).read(store) ?: return@mapNotNull null
    val found = list.records.values.filter { covers(query.subject, it.subject) }
    val isComplete = list.next == null || query.subject in list.records
    if (!isComplete && (source.order != query.order || found.isEmpty())) return@mapNotNull null
    val rows = Rows(query.order)
    rows.add(Page(found.map(::Row), null, list.at))
    Fallback(rows.records.values, !isComplete, list.asOf, query.limit)
}.maxByOrNull { it.asOf }
