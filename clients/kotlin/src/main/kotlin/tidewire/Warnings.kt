package tidewire

import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.JsonPrimitive

/** Shows each warning once, although every reconnect brings it again. */
internal class Warnings(private val show: (String) -> Unit) {
    private val shown = HashSet<String>()

    fun addAll(answer: Op) {
        val texts = answer["warnings"] as? JsonArray ?: return
        for (text in texts) if (text is JsonPrimitive && text.isString) add(answer.text("subject"), text.content)
    }

    fun add(subject: String?, text: String) {
        val short = text.take(MAX_LENGTH)
        if (shown.size > MAX_COUNT || !shown.add(short)) return
        val line = if (shown.size > MAX_COUNT) LAST else listOfNotNull(subject, short).joinToString(": ")
        // A warning may quote a key, which must not control a terminal or start a line of a log.
        show(line.map { if (it.isISOControl()) ' ' else it }.joinToString(""))
    }

    private companion object {
        const val MAX_COUNT = 100
        const val MAX_LENGTH = 1000
        const val LAST = "Further warnings are not shown."
    }
}
