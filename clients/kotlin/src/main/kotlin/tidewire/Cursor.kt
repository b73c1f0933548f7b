package tidewire

import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.jsonArray
import kotlinx.serialization.json.jsonPrimitive
import kotlinx.serialization.json.long

/** The place of a record, the same on every node and for ever. */
public data class Position(val partition: Int, val epoch: Long, val seqno: Long)

/** The order of the positions of one partition. */
internal val inPartition: Comparator<Position> = compareBy({ it.epoch }, { it.seqno })

internal fun parsePosition(json: JsonElement?): Position {
    val numbers = json?.jsonArray?.map { it.jsonPrimitive.long }
    require(numbers?.size == 3) { "not a position: $json" }
    return Position(numbers[0].toInt(), numbers[1], numbers[2])
}

/**
 * How far a subscription has got: the protocol's vector. It never changes.
 *
 * Save its [toString] in one transaction with what you made of a record. It counts only for the same subject and
 * filter.
 */
public class Cursor private constructor(private val at: Map<Int, Position>) {
    internal val json: JsonElement get() = jsonOf(at.values.map { listOf(it.partition, it.epoch, it.seqno) })

    /** Returns whether everything up to [p] has arrived. */
    internal fun has(p: Position) = inPartition.compare(at[p.partition] ?: Position(0, 0, 0), p) >= 0

    /** Nothing can precede this vector, which is that of a topic that does not exist yet. */
    internal val isStart: Boolean get() = Cursor(emptyMap()).reaches(this)

    internal fun reaches(other: Cursor) = other.at.values.all(::has)

    internal fun put(positions: Collection<Position>) = Cursor(at + positions.associateBy { it.partition })

    /** Returns the cursor after `live`, `at` or `gap`. Only a gap may move it back. */
    internal fun after(op: Op) = put(op["at"]?.let(::of)?.at?.values.orEmpty().filter { op.kind == "gap" || !has(it) })

    override fun toString(): String = json.toString()

    override fun equals(other: Any?): Boolean = other is Cursor && other.at == at

    override fun hashCode(): Int = at.hashCode()

    public companion object {
        /** Reads what [toString] has returned. Throws an [IllegalArgumentException] for other texts. */
        public fun parse(text: String): Cursor = of(Json.parseToJsonElement(text))

        internal fun of(json: JsonElement) = Cursor(json.jsonArray.map(::parsePosition).associateBy { it.partition })
    }
}
