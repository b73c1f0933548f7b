package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.withContext

internal fun endedError() = TidewireException("closed", "the subscription has ended: call earlier while you collect")

/**
 * Loads the records before the start of one subscription, one page at a time. It rides a link itself, because a
 * subscription leaves its link while its collector is too slow.
 */
internal class Scrollback(private val links: Links, private val subject: String, private val link: () -> Link?) :
    Rider {
    private class Step(val page: Earlier, val before: Cursor)

    private val changes = MutableStateFlow(0L)
    private var start: Cursor? = null
    private var failure: TidewireException? = null
    private var request: Job? = null

    private val calls = Mutex()
    private var last: Step? = null // The mutex guards it.

    /** Only the first vector counts, because the app has the records after it. */
    fun begin(at: Cursor) {
        start = start ?: at
        changes.value++
    }

    fun end(error: TidewireException) {
        failure = failure ?: error
        request?.cancel()
        changes.value++
    }

    /** The cursor moves in the caller's context, because a cancelled `withContext` drops its result. */
    suspend fun next(limit: Int): Earlier = calls.withLock {
        val step = withContext(links.settings.platform.confined) { load(last, limit) }
        last = step
        step.page
    }

    private suspend fun load(last: Step?, limit: Int): Step {
        val first = await { start }
        var before = last?.before ?: first
        if (last?.page?.hasMore == false || before.isStart) {
            return Step(Earlier(emptyList(), false, last?.page?.limited), before)
        }
        while (true) {
            val step = fetch(before, limit)
            if (step.page.records.isNotEmpty() || !step.page.hasMore || step.before.reaches(before)) return step
            before = step.before
        }
    }

    /** A page counts only while its connection lasts, because the next connection may be another user's. */
    private suspend fun fetch(before: Cursor, limit: Int): Step {
        val link = link() ?: links.first
        link.add(this)
        try {
            while (true) {
                val connection = await { link.ready }
                var result: Result<Step>? = null
                request = connection.launch { result = runCatching { request(connection, before, limit) } }
                request?.join()
                if (failure == null && link.ready == connection) result?.let { return it.getOrThrow() }
            }
        } finally {
            request?.cancel()
            links.leave(link, this)
        }
    }

    private suspend fun request(connection: Connection, before: Cursor, limit: Int): Step =
        connection.getPage("history", "subject" to subject, "before" to before, "limit" to limit) { answer ->
            val headers = answer.headers
            val next = headers["Tidewire-Before"]
                ?: throw TidewireException("unavailable", "the node is too old to send earlier records: upgrade it")
            headers.values("Tidewire-Warning").forEach { links.settings.warnings.add(subject, it) }
            val page = Earlier(answer.records(), headers["Tidewire-More"] == "true", headers["Tidewire-Last-Limited"])
            Step(page, Cursor.parse(next))
        }

    private suspend fun <T : Any> await(value: () -> T?): T {
        while (true) {
            failure?.let { throw it }
            value()?.let { return it }
            val seen = changes.value
            changes.first { it != seen }
        }
    }

    override fun opened(connection: Connection) {
        changes.value++
    }

    override fun broke(closeCode: Int?) {}
}
