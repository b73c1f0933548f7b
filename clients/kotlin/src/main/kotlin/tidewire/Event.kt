package tidewire

/** What a subscription to records reports. */
public sealed interface Event {
    /** A subscription that resumes from here gets all that follows this event. */
    public val cursor: Cursor

    /** A record has arrived. */
    public data class Received(override val cursor: Cursor, val message: Message) : Event

    /** The subscription has caught up. */
    public data class Live(override val cursor: Cursor) : Event

    /** The subscription continues after a break, and nothing is missing. */
    public data class Recovered(override val cursor: Cursor) : Event

    /**
     * Records are lost for good.
     *
     * @property reason the protocol's, such as `evicted`; or `refused` if the cursor does not fit the topic any more.
     *   `since_limit`, `since_retention` and `since_unsupported` say why a subscription starts after its [Since].
     *   One that begins with `last_`, such as `last_index`, says why it starts with fewer records than its [Last].
     */
    public data class Gap(override val cursor: Cursor, val reason: String) : Event
}
