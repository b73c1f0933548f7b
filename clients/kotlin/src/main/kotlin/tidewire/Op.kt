package tidewire

import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonNull
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import kotlinx.serialization.json.booleanOrNull
import kotlinx.serialization.json.jsonObject
import kotlinx.serialization.json.longOrNull

/** A JSON object of the protocol. */
internal typealias Op = JsonObject

/** What id and times add to a frame at most, in bytes. */
internal const val ENVELOPE = 96

/** Returns the object in [text]. Throws if there is none. */
internal fun parseOp(text: String): Op {
    // The parser, toString and equals recurse, so a record could end the app. Such a value is given as text.
    val deep = if (text.length > MAX_DEPTH) nestedIn(text).find { it.depth > MAX_DEPTH }?.range else null
    if (deep == null) return Json.parseToJsonElement(text).jsonObject
    val rest = parseOp(text.replaceRange(deep, "null"))
    return JsonObject(rest - "data").with("text" to text.substring(deep))
}

private const val MAX_DEPTH = 128

internal class Nested(val range: IntRange, val depth: Int)

/** Returns the objects and arrays that are directly in the object or array [text]. */
internal fun nestedIn(text: String): List<Nested> = buildList {
    var depth = 0
    var deepest = 0
    var from = 0
    var isQuoted = false
    var isEscaped = false
    for ((i, c) in text.withIndex()) {
        when {
            isEscaped || c == '\\' -> isEscaped = !isEscaped
            isQuoted || c == '"' -> isQuoted = isQuoted != (c == '"')
            c == '{' || c == '[' -> {
                if (++depth == 2) from = i
                deepest = if (depth == 2) 1 else maxOf(deepest, depth - 1)
            }
            c == '}' || c == ']' -> if (--depth == 1) add(Nested(from..i, deepest))
        }
    }
    require(depth == 0) { "not JSON" }
}

/** Returns the text of a field's value in a JSON object. Parsing and encoding it would change white space. */
internal fun rawField(text: String, name: String): String? {
    var depth = 0
    var from = 0
    var isQuoted = false
    var isEscaped = false
    var isWanted = false
    for ((i, c) in text.withIndex()) {
        when {
            isEscaped || c == '\\' -> isEscaped = !isEscaped
            isQuoted || c == '"' -> isQuoted = isQuoted != (c == '"')
            c in "{[" -> if (depth++ == 0) from = i + 1
            c in "}]" && depth > 1 -> depth--
            c in ":,}" && depth == 1 -> {
                val part = text.substring(from, i)
                if (isWanted) return part
                isWanted = c == ':' && part.trim() == "\"$name\""
                from = i + 1
            }
        }
    }
    return null
}

/** Returns an object with those fields that are not null. */
internal fun opOf(vararg fields: Pair<String, Any?>): Op =
    JsonObject(fields.filter { it.second != null }.associate { (name, value) -> name to jsonOf(value) })

internal fun Op.with(vararg fields: Pair<String, Any?>): Op = JsonObject(this + opOf(*fields))

internal fun jsonOf(value: Any?): JsonElement = when (value) {
    null -> JsonNull
    is JsonElement -> value
    is Boolean -> JsonPrimitive(value)
    is Number -> JsonPrimitive(value)
    is List<*> -> JsonArray(value.map(::jsonOf))
    is Map<*, *> -> JsonObject(value.entries.associate { "${it.key}" to jsonOf(it.value) })
    else -> JsonPrimitive(value as String)
}

internal fun Op.text(field: String): String? = (get(field) as? JsonPrimitive)?.takeIf { it.isString }?.content

internal fun Op.number(field: String): Long? = (get(field) as? JsonPrimitive)?.longOrNull

internal fun Op.flag(field: String): Boolean? = (get(field) as? JsonPrimitive)?.booleanOrNull

internal val Op.kind: String? get() = text("op")

/** How long the node asks to wait, at most ten minutes; null if trying again does not help. */
internal val Op.retryMs: Long?
    get() = number("retry_ms")?.coerceIn(0, 600_000)
        ?: 1000L.takeIf { text("code") == "unavailable" || text("code") == "rate_limited" }

internal fun Op.toException(): TidewireException = TidewireException("${text("code")}", "${text("message")}")
