package tidewire

/** [Tidewire.records] starts with the newest [count] records of one key, 1 to 1,000. */
public data class Last(val count: Int) {
    init {
        require(count in 1..MAX_LIMIT) { "last is $count: pass 1 to 1,000" }
    }
}
