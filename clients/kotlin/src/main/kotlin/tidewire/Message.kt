package tidewire

import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonNull
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.decodeFromJsonElement
import kotlinx.serialization.json.jsonPrimitive
import kotlinx.serialization.serializer
import okio.ByteString
import okio.ByteString.Companion.decodeBase64
import okio.ByteString.Companion.encodeUtf8

/** What has a value: in one of three forms, or in none for a deletion. */
public sealed class Valued(internal val op: Op) {
    /** `/topic/key`, also if you subscribed to a pattern. */
    public val subject: String = requireNotNull(op.text("subject")) { "a record has no subject" }

    /** The value, if it is JSON. */
    public val data: JsonElement? get() = op["data"]

    /** The value, if it is other text, or JSON that is nested more than 128 deep. */
    public val text: String? get() = op.text("text")

    /**
     * The bytes of the value in any of its forms, or null for a deletion. Use them for a binary format, because some of
     * its values happen to be [text] or [data].
     */
    public val bytes: ByteString? get() = op.text("b64")?.decodeBase64() ?: (text ?: dataText)?.encodeUtf8()

    internal open val dataText: String? get() = data?.toString()

    public val headers: Map<String, ByteString>
        get() = (op["headers"] as? JsonObject).orEmpty().mapValues { (_, value) ->
            (value as? JsonObject)?.text("b64")?.decodeBase64() ?: value.jsonPrimitive.content.encodeUtf8()
        }

    /** Returns [data] as a `@Serializable` class. By default it ignores fields that the class lacks. */
    public inline fun <reified T> value(json: Json = tolerantJson): T = json.decodeFromJsonElement(data ?: JsonNull)

    /** Returns null where [value] throws: for a value that is not JSON or does not fit. Use it in screens. */
    public inline fun <reified T> valueOrNull(json: Json = tolerantJson): T? {
        val serializer = json.serializersModule.serializer<T>() // a class without one is a mistake, and still throws
        return data?.let { runCatching { json.decodeFromJsonElement(serializer, it) }.getOrNull() }
    }
}

@PublishedApi
internal val tolerantJson: Json = Json { ignoreUnknownKeys = true }

/** A record of Kafka. */
public class Message internal constructor(op: Op, frame: String) : Valued(op) {
    private val frame = frame.takeIf { "data" in op } // Only the frame has the exact text of a JSON value.

    override val dataText: String? get() = frame?.let { rawField(it, "data") }

    public val position: Position = parsePosition(op["pos"])

    /** Kafka's timestamp, in unix milliseconds. */
    public val timestamp: Long = requireNotNull(op.number("ts")) { "a record has no time" }

    /** The record is a tombstone, or [isLeft]. */
    public val isNull: Boolean = op.flag("null") == true

    /** The record exists, but does not match the filter any more. */
    public val isLeft: Boolean get() = op.flag("left") == true

    /** Returns the protocol's `msg`, in one line. */
    override fun toString(): String = frame?.takeIf { '\n' !in it && '\r' !in it } ?: op.toString()

    override fun equals(other: Any?): Boolean =
        other is Message && other.position == position && other.subject == subject && other.op == op

    override fun hashCode(): Int = position.hashCode()

    public companion object {
        /** Reads the protocol's `msg`, for example to make a message for a preview. */
        public fun parse(frame: String): Message = Message(parseOp(frame), frame)
    }
}
