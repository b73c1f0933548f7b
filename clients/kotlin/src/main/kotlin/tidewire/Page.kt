package tidewire

import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.delay
import kotlinx.coroutines.ensureActive

/** Some rows as they were [at] a vector, and where the [next] ones start. */
internal class Page(val rows: List<Row>, val next: String?, val at: Cursor)

/** Loads the page [after] with `GET /state`, not older than [asked]. Throws a [TidewireException]. */
internal suspend fun Connection.fetchPage(query: Query, after: String, asked: Cursor): Page {
    val fields = with(query) { arrayOf("subject" to subject, "filter" to filter, "limit" to limit) }
    while (true) {
        val page = getPage("state", *fields, "order" to query.order.wire, "after" to after) { answer ->
            val at = Cursor.parse(answer.headers["Tidewire-Vector"].orEmpty())
            Page(answer.records().map(::Row), answer.headers["Tidewire-Next"], at)
        }
        if (page.at.reaches(asked)) return page
        delay(250) // that node may not know a deletion yet
    }
}

/** Sends a GET request until the node no longer asks for patience, and [read]s the answer. */
internal suspend fun <T> Connection.getPage(
    path: String,
    vararg query: Pair<String, Any?>,
    read: (HttpAnswer) -> T,
): T {
    try {
        while (true) {
            val answer = get(path, *query)
            if (answer.status == 200) return read(answer)
            check(answer.body.startsWith("{")) { "status ${answer.status}: does a proxy pass on /$path?" }
            val error = parseOp(answer.body)
            delay(error.retryMs ?: throw error.toException())
        }
    } catch (e: Exception) {
        currentCoroutineContext().ensureActive()
        throw e.withCode("unavailable")
    }
}

internal fun HttpAnswer.records(): List<Message> = nestedIn(body).map { Message.parse(body.substring(it.range)) }
