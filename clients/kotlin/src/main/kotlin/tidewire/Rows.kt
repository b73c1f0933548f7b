package tidewire

import java.util.TreeSet

/**
 * The newest record of a key in a partition.
 *
 * @property time the record's timestamp, or what stands in for an unknown one.
 */
internal class Row(val message: Message, val time: Long = message.timestamp) {
    val key = sortKey(message.subject)
    val partition get() = message.position.partition
    val place get() = partition to key
}

/**
 * The state of a subject. No clock, no network.
 *
 * 1. Records that come before `live` wait for it, so nobody sees half a state.
 * 2. In one partition the later position wins. Only between partitions does the time count.
 * 3. With pages it has only the keys up to [next]: a later one would leave a hole, and its page will bring it.
 * 4. Where rows move, a null and all after it wait for `at`, and of two rows with one own key only the later stays.
 */
internal class Rows(private val order: Order) {
    private val all = HashMap<String, Row>()
    private val inOrder = TreeSet(
        when (order) {
            Order.Key -> compareBy<Row> { it.key }
            Order.KeyDescending -> compareByDescending<Row> { it.key }
            Order.ChangedDescending -> Comparator<Row> { a, b -> byTime.compare(b, a) }.thenBy { it.key }
        },
    )
    private var changed: HashSet<String>? = null
    private val coming = HashMap<Pair<Int, String>, Row>()
    private val byOwnKey = HashMap<String, Row>() // empty unless rows move
    private var keyAt = 0 // how many segments precede a row's own key; 0: rows do not move
    private var latest = 0L
    private var latestAtSubbed = 0L
    private var firstNext: String? = null // of the first page, until `live`
    private var sorted: Map<String, Message>? = null
    private var isSettled = true // no records wait for `live`

    /** Where the next page starts. Null: all keys are loaded. */
    var next: String? = null
        private set

    /** The records that wait are the whole state, not only what has changed. */
    var isWhole = false
        private set

    /** While a page is loaded: the changes since it was asked for. */
    var during: HashMap<Pair<Int, String>, Row>? = null

    val size get() = all.size

    /** Records wait, so the subscription's vector is ahead of the rows. */
    val isBehind get() = coming.isNotEmpty()

    /** The records in order: the same map as long as none changes. */
    val records: Map<String, Message>
        get() = sorted ?: inOrder.associate { it.message.subject to it.message }.also { sorted = it }

    /** Returns the subjects that have changed or gone since the last call; null if any may have. */
    fun takeChanged(): Set<String>? = changed.also { changed = HashSet() }

    /** Handles `subbed`. */
    fun begin(recovered: Boolean, next: String?, keyAt: Int) {
        if (keyAt != this.keyAt) {
            this.keyAt = keyAt
            byOwnKey.clear()
            if (keyAt > 0) all.values.associateByTo(byOwnKey, ::ownKey)
        }
        isSettled = false
        latestAtSubbed = latest
        if (recovered) return
        isWhole = true
        firstNext = next
        coming.clear()
    }

    /** Handles `msg`. */
    fun receive(message: Message) {
        if (!hasKey(message.subject)) return
        // A deletion at an unknown time has 0. It is later than all that came before this `subbed`.
        val row = if (message.timestamp != 0L) Row(message) else Row(message, if (isSettled) latest else latestAtSubbed)
        latest = maxOf(latest, row.time)
        val waits = !isSettled || isBehind || (keyAt > 0 && message.isNull)
        if (waits) coming[row.place] = row else put(row)
    }

    /** Handles `live`, and each `at` after it. */
    fun settle() {
        if (isWhole) {
            all.clear()
            byOwnKey.clear()
            inOrder.clear()
            changed = null
            sorted = null
            next = firstNext
        }
        coming.values.sortedWith(byTime).forEach(::put)
        coming.clear()
        isWhole = false
        isSettled = true
    }

    /** Adds a page. It may be older or newer than the changes that have come meanwhile. */
    fun add(page: Page) {
        val changes = during?.values.orEmpty().sortedWith(byTime)
        during = null
        next = page.next
        for (row in page.rows + changes) {
            latest = maxOf(latest, row.time)
            put(row)
        }
    }

    private fun put(row: Row) {
        during?.put(row.place, row)
        val had = all[row.key]
        if (isBeyond(row) || (if (had == null) row.message.isNull else !isAfter(row, had))) return
        val other = if (keyAt > 0 && !row.message.isNull) byOwnKey[ownKey(row)] else null
        if (other != null && other !== had) {
            if (!isAfter(row, other)) return
            remove(other)
        }
        if (had != null) remove(had)
        if (row.message.isNull) return
        all[row.key] = row
        inOrder += row
        if (keyAt > 0) byOwnKey[ownKey(row)] = row
        changed?.add(row.message.subject)
        sorted = null
    }

    private fun remove(row: Row) {
        all -= row.key
        inOrder -= row
        if (keyAt > 0) byOwnKey -= ownKey(row)
        changed?.add(row.message.subject)
        sorted = null
    }

    private fun ownKey(row: Row): String = row.message.subject.split('/').drop(2).drop(keyAt).joinToString("/")

    private fun isBeyond(row: Row): Boolean {
        val last = next ?: return false
        return (order == Order.Key && row.key > last) || (order == Order.KeyDescending && row.key < last)
    }

    private fun isAfter(a: Row, b: Row) = (if (a.partition == b.partition) byPosition else byTime).compare(a, b) > 0

    private companion object {
        val byPosition = compareBy<Row, Position>(inPartition) { it.message.position }
        val byTime = compareBy<Row>({ it.time }, ::deletes, { it.partition }).then(byPosition)

        fun deletes(row: Row) = row.message.isNull && !row.message.isLeft
    }
}
