package tidewire

import kotlinx.serialization.json.JsonElement
import okio.ByteString

/** When a publish counts as done. */
public enum class Ack {
    /** All in-sync replicas in Kafka have the record. */
    Kafka,

    /** The Tidewire cluster has committed it as well. */
    Replicated,
}

/**
 * Where a published record is.
 *
 * @property position is there with [Ack.Replicated], except for a very old duplicate.
 * @property isDuplicate an earlier attempt had written the record.
 */
public data class Acked(
    val mid: String,
    val partition: Int,
    val offset: Long,
    val position: Position? = null,
    val isDuplicate: Boolean = false,
)

/** How far a request is. */
public enum class RequestState {
    /** It waits for the cluster. */
    Queued,

    /** It waits for the backend's reply. */
    Sent,
}

/**
 * A publish or a request that waits for its answer.
 *
 * @property state is null for a publish.
 */
public class Pending internal constructor(op: Op, public val state: RequestState? = null) : Valued(op) {
    public val mid: String = requireNotNull(op.text("mid")) { "a publish has no message id" }
}

/**
 * A stored publish that is not sent any more.
 *
 * @property code as in [TidewireException]. With `uncertain` the record may have been written.
 */
public class Refused internal constructor(publish: Pending, public val code: String, public val message: String) :
    Valued(publish.op) {
    public val mid: String = publish.mid
}

/** Returns the field of an op that has a value, or none. */
internal fun valueOf(data: JsonElement?, text: String?, bytes: ByteString?): Op =
    opOf("data" to data, "text" to text, "b64" to bytes?.base64())
        .also { require(it.size <= 1) { "pass only one of data, text and bytes" } }
