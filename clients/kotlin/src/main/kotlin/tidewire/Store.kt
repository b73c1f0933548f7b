package tidewire

/**
 * A persistent key-value store. Each `storeKey` has its own names in it, which only one client uses at a time. A client
 * makes one call at a time, on a thread that may block.
 *
 * Names consist of letters, digits and `-`. A store may evict texts whose names begin with `list-`, and no others. A
 * full store should throw instead: the client then evicts the lists that it needs least.
 */
public interface Store {
    public fun names(): List<String>

    /** Returns null if there is no such text. */
    public fun read(name: String): String?

    /** Replaces a text atomically, and returns once the write would survive a crash. */
    public fun write(name: String, text: String)

    public fun delete(name: String)
}
