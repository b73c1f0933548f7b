package tidewire

/** The order of a list. */
public enum class Order(internal val wire: String) {
    /** By the bytes of the keys, so `10` comes before `9`. */
    Key("key"),

    /** The reverse of [Key]. */
    KeyDescending("-key"),

    /** The latest change first. */
    ChangedDescending("-changed"),
}

/**
 * A list at one moment: a whole state, never half of one. It never changes.
 *
 * @property records the newest record of each key by subject, in the list's order.
 * @property isLive the list is up to date. It is false without a connection, and while the list is over ten seconds
 *   behind Kafka.
 * @property asOf when the records were last known to be up to date, in unix milliseconds by the device's clock. Null:
 *   they are not loaded yet.
 * @property hasMore [LiveList.more] may find more records.
 * @property error why the cluster refuses the list or its connection, or why `more` has failed. A refused list asks
 *   again by itself. A lost network is not an error.
 */
public data class Snapshot(
    val records: Map<String, Message> = emptyMap(),
    val isLive: Boolean = false,
    val asOf: Long? = null,
    val hasMore: Boolean = false,
    val error: TidewireException? = null,
)

/** The most records that a page has. */
internal const val MAX_LIMIT = 1000

/** What a list asks for. Lists with equal queries share a subscription. */
internal data class Query(
    val subject: String,
    val filter: String?,
    val order: Order,
    val limit: Int?,
    val conflateMs: Long,
    val isStored: Boolean = true,
)
