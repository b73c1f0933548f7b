package tidewire

import kotlinx.serialization.json.jsonArray
import kotlinx.serialization.json.jsonPrimitive
import okio.ByteString.Companion.encodeUtf8
import java.util.UUID

internal const val LIST = "list-"
private const val HASH_LENGTH = 32

/** This is the name of a list's base layer. The names of its other items begin with it. */
internal val Query.storedName: String
    get() = LIST + "${jsonOf(listOf(subject, filter, order.wire, limit))}".encodeUtf8().sha256().hex().take(HASH_LENGTH)

/** Returns the [storedName] of the list to which an item belongs. */
internal fun listOfItem(name: String): String = LIST + name.removePrefix(LIST).substringBefore('-')

/** Holds a list's rows together with their vector, so the client can resume from it however old it is. */
internal class StoredList(val records: Map<String, Message>, val at: Cursor, val next: String?, val asOf: Long)

/**
 * Stores one list as a stack of layers, like a log-structured merge tree. The base layer holds all rows, and each
 * further layer holds the changes since the one below.
 *
 * 1. Each layer has its own vector and names the layer below. A reader stops at the first one that is missing or does
 *    not match, and still has a consistent list.
 * 2. A new layer is merged with the layers below it until the next one's size reaches a higher power of two. So a
 *    change is written about log2(rows) times.
 *
 * It is only used within jobs of the [UserStore].
 */
internal class Layers(private val name: String) {
    /** The base layer does not track its [subjects], because replacing it writes all rows anyway. */
    private class Layer(val id: String, val size: Int, val subjects: Set<String>)

    private val stack = ArrayList<Layer>()
    private var unsaved = HashSet<String>() // The list differs from the stored layers in these subjects.

    /** This is the id of the last layer that was read or written. */
    var lastId: String? = null
        private set

    /** Returns null if the base layer is missing or corrupt. Throws if the store does. */
    fun read(store: Store): StoredList? {
        val records = LinkedHashMap<String, Message>()
        var list: StoredList? = null
        while (true) {
            val text = retryOnce { store.read(item(stack.size)) } ?: return list
            list = runCatching { push(text.split('\n'), records) }.getOrNull() ?: return list
        }
    }

    /** Applies a layer to [records]. If it throws, nothing has changed. */
    private fun push(lines: List<String>, records: MutableMap<String, Message>): StoredList {
        val head = parseOp(lines[0])
        check(head.number("count") == lines.size - 1L && head.text("below") == lastId)
        val rows = lines.drop(1).map(Message::parse).associateBy { it.subject }
        val gone = head["gone"]?.jsonArray.orEmpty().map { it.jsonPrimitive.content }.toSet()
        val asOf = checkNotNull(head.number("asOf"))
        val list = StoredList(records, Cursor.of(head.getValue("at")), head.text("next"), asOf)
        val id = head.text("id") ?: lines[0].encodeUtf8().sha256().hex() // Format 1 has no ids.
        records -= gone
        records += rows
        stack += Layer(id, rows.size + gone.size, if (stack.isEmpty()) emptySet() else rows.keys + gone)
        lastId = id
        return list
    }

    /**
     * Saves [list] with one call of [write], which may throw. Returns those of the [items] that are now obsolete.
     *
     * @param changed the subjects that have changed since the last call, or null if any may have.
     * @param items the names of the list's layers that the store still has.
     */
    fun save(
        list: StoredList,
        changed: Set<String>?,
        items: Set<String>,
        write: (name: String, text: String) -> Unit,
    ): Set<String> {
        if (changed == null || stack.indices.any { item(it) !in items }) stack.clear()
        unsaved.addAll(changed.orEmpty())
        while (stack.isNotEmpty() && magnitude(stack.last().size) <= magnitude(unsaved.size)) {
            unsaved.addAll(stack.removeAt(stack.lastIndex).subjects)
        }
        if (stack.isEmpty()) unsaved.clear()
        val rows = if (stack.isEmpty()) list.records.values else unsaved.mapNotNull(list.records::get)
        val gone = unsaved.filter { it !in list.records }
        val id = UUID.randomUUID().toString()
        val head = opOf("at" to list.at.json, "next" to list.next, "asOf" to list.asOf, "count" to rows.size)
            .with("format" to FORMAT, "id" to id, "below" to stack.lastOrNull()?.id, "gone" to gone.ifEmpty { null })
        write(item(stack.size), (listOf(head) + rows).joinToString("\n"))
        stack += Layer(id, rows.size + gone.size, unsaved)
        unsaved = HashSet()
        lastId = id
        return items - stack.indices.map(::item).toSet()
    }

    private fun item(level: Int): String = if (level == 0) name else "$name-$level"

    private fun magnitude(size: Int): Int = maxOf(size, 1).takeHighestOneBit()
}
