package tidewire

/**
 * What went wrong, with a [code] to branch on.
 *
 * The cluster's codes are those of the protocol, such as `forbidden`, `bad_subject` and `too_large`. The client adds:
 *
 * | code | means |
 * | --- | --- |
 * | `topic_gone` | the topic was deleted |
 * | `queue_full` | too many publishes wait |
 * | `uncertain` | a publish has failed, but may have been written |
 * | `expired` | a publish was not sent in its time, or was stored without a key and may be outdated |
 * | `aborted` | a publish was withdrawn |
 * | `other_user` | the token names another user than the one to whom the store or the publish belongs |
 * | `stored` | the client was closed or its user has changed, and the publish waits in the store for its author |
 * | `closed` | the client was closed |
 * | `storage` | the store has failed |
 * | `connection` | a connection has failed; the client tries again |
 *
 * @property mid the message id of the publish that has failed, if any.
 */
public class TidewireException(
    public val code: String,
    override val message: String,
    public val mid: String? = null,
    cause: Throwable? = null,
) : Exception(message, cause) {
    /** The publish that has failed, if any, with its subject, value and headers. */
    public var publish: Pending? = null
        internal set

    /** As the end of a subscription, it says that the user may keep no rows of the subject. */
    internal val isDenial: Boolean get() = code == "forbidden" || code == "topic_gone"

    override fun toString(): String = "TidewireException($code): $message"
}

internal fun Throwable.withCode(code: String): TidewireException =
    this as? TidewireException ?: TidewireException(code, "$this", cause = this)
