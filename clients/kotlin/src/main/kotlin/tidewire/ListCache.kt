package tidewire

/** Caches lists in a [store], and evicts them when space runs out. It is only used within jobs of the [UserStore]. */
internal class ListCache(val store: Store, private val now: () -> Long = System::currentTimeMillis) {
    /** Holds what this client keeps in memory about one stored list. */
    private class ListInfo(var usage: ListUsage?) {
        var isUsed = false // This launch of the app has used the list.

        // This is the id of the layer (see Layers) that was last read or written. Two open lists can use the same
        // items, if only their conflation differs. A save that finds the other's id here must write all rows.
        var lastId: String? = null
        var asOf: Long? = null // This time stands in for the last use if the list has no stored ListUsage.
    }

    private val known = HashMap<String, ListInfo>()

    /** These are the stored names of the lists that had collectors at the last load or save. */
    var open: Set<String> = emptySet()

    fun load(query: Query, layers: Layers): StoredList? =
        layers.read(store)?.also { infoOf(query.storedName).lastId = layers.lastId }

    fun isUnconfirmed(query: Query): Boolean = infoOf(query.storedName).usage?.isUnconfirmed == true

    /** Records a use of a list, if the list is stored. */
    fun recordUse(query: Query, isUnconfirmed: Boolean) {
        if (query.storedName in known) writeUsage(touchedUsage(query, isUnconfirmed))
    }

    /** Saves a list. Returns false if it does not fit even after evicting the lists that have no higher score. */
    fun save(query: Query, layers: Layers, list: StoredList, changed: Set<String>?): Boolean {
        val name = query.storedName
        val all = lists()
        val items = all[name].orEmpty().toSet()
        val own = infoOf(name)
        val usage = touchedUsage(query, isUnconfirmed = false)
        val score = usage.usedAt + usage.bonusMs
        val victims = lazy { inEvictionOrder(all - name).filter { evictionScore(it.first()) <= score }.iterator() }
        repeat((all - name).size + 1 - MAX_LISTS) {
            if (!victims.value.hasNext()) return false
            deleteItems(victims.value.next())
        }
        val obsolete = try {
            layers.save(
                list,
                changed.takeIf { own.lastId == layers.lastId },
                items - (name + USAGE_SUFFIX),
            ) { item, text -> writeEvicting(victims, item, text) }
        } catch (_: CacheFullException) {
            deleteItems(items)
            return false
        }
        own.lastId = layers.lastId
        obsolete.forEach(store::delete)
        val isUsageFresh = own.usage?.let { !it.isUnconfirmed && usage.usedAt - it.usedAt in 0..60_000 } == true
        if (!isUsageFresh || !own.isUsed || name + USAGE_SUFFIX !in items) writeUsage(usage)
        return true
    }

    /** Writes an item that takes priority over all lists, and evicts lists until the write succeeds. */
    fun writeWithEviction(name: String, text: String): Unit =
        writeEvicting(lazy { inEvictionOrder(lists()).iterator() }, name, text)

    /** Returns the queries of the stored lists that have the filter of [query] and cover its subject. */
    fun covering(query: Query): List<Query> {
        val (described, unknown) = lists().keys.partition { infoOf(it).usage != null }
        val queries = described.mapNotNull { infoOf(it).usage?.query } + guessQueries(query, unknown.toSet())
        return queries.filter { it.filter == query.filter && covers(it.subject, query.subject) }
    }

    /**
     * Recovers the queries of lists without a stored [ListUsage]. Their names are only hashes, so it hashes each query
     * that could cover [query] and compares.
     */
    private fun guessQueries(query: Query, names: Set<String>): List<Query> {
        if (names.isEmpty()) return emptyList()
        val limits = listOf(null) + (1..MAX_LIMIT)
        return coveringSubjects(query.subject).flatMap { subject ->
            Order.entries.flatMap { order ->
                limits.map { Query(subject, query.filter, order, it, 0) }.filter { it.storedName in names }
            }
        }
    }

    fun purge(purge: Purge) {
        for ((name, items) in lists() - purge.spared) {
            val subject = infoOf(name).usage?.query?.subject
            val isHit = subject?.let(purge::hits) ?: purge.hitsRows(Layers(name).read(store)?.records?.keys)
            if (isHit) deleteItems(items)
        }
    }

    /** Returns the names of the items of each stored list. */
    private fun lists(): Map<String, List<String>> {
        val all = retryOnce { store.names() }.filter { it.startsWith(LIST) }.groupBy(::listOfItem)
        known.keys.retainAll(all.keys)
        return all
    }

    private fun infoOf(name: String): ListInfo =
        known.getOrPut(name) { ListInfo(retryOnce { store.read(name + USAGE_SUFFIX) }?.let(ListUsage::parse)) }

    private fun touchedUsage(query: Query, isUnconfirmed: Boolean): ListUsage {
        val own = infoOf(query.storedName)
        val launches = own.usage?.let { if (own.isUsed) it.launches else it.launches + 1 } ?: 0
        return ListUsage(query, now(), launches, isUnconfirmed)
    }

    private fun writeItem(name: String, text: String, target: Store = store): Unit = when (target) {
        is StorePart -> writeItem(target.tagged(name), text, target.store)
        is FileStore -> target.writeIfFits(name, text)
        else -> target.write(name, text)
    }

    private fun writeUsage(usage: ListUsage) {
        val name = usage.query.storedName
        retryOnce { writeItem(name + USAGE_SUFFIX, usage.json.toString()) }
        infoOf(name).usage = usage
        infoOf(name).isUsed = true
    }

    private fun inEvictionOrder(lists: Map<String, List<String>>): List<List<String>> =
        lists.map { (name, items) -> items to evictionScore(name) }.sortedBy { it.second }.map { it.first }

    private fun evictionScore(item: String): Long {
        val name = listOfItem(item)
        val list = infoOf(name)
        if (list.usage == null && list.asOf == null) list.asOf = Layers(name).read(store)?.asOf
        val usedAt = if (name in open) now() + DAY_MS else list.usage?.usedAt ?: list.asOf ?: 0
        return usedAt + (list.usage?.bonusMs ?: DAY_MS)
    }

    private fun writeEvicting(victims: Lazy<Iterator<List<String>>>, name: String, text: String) {
        var failure = runCatching { retryOnce { writeItem(name, text) } }.exceptionOrNull() ?: return
        while ((failure as? CacheFullException)?.isTooLarge != true && victims.value.hasNext()) {
            deleteItems(victims.value.next())
            failure = runCatching { writeItem(name, text) }.exceptionOrNull() ?: return
        }
        throw failure
    }

    /**
     * The item on which a list's other items build is deleted first, and its [ListUsage] last. If the process is
     * killed midway, the rest is never shown, and can still be found and deleted.
     */
    private fun deleteItems(items: Collection<String>) {
        for (item in items.sorted()) {
            retryOnce { store.delete(item) }
            known -= item
        }
    }

    private companion object {
        const val MAX_LISTS = 500
    }
}
