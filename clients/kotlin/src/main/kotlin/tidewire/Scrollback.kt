package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.withContext
import java.util.concurrent.atomic.AtomicReference

internal fun endedError() = TidewireException("closed", "the subscription has ended: call earlier while you collect")

/**
 * Loads the records before the start of one subscription, one page at a time. It rides a link itself, because a
 * subscription leaves its link while its collector is too slow.
 */
internal class Scrollback(
    private val links: Links,
    private val subject: String,
    private val onProgress: () -> Unit,
    private val link: () -> Link?,
) : Rider {
    /** The next page ends at [before]. The other two are what a node has last said about the records up to there. */
    class Progress(val before: Cursor, val hasMore: Boolean?, val limited: String?)

    private class Step(val page: Earlier, val before: Cursor)

    private val changes = MutableStateFlow(0L)
    private val current = AtomicReference<Progress?>()
    private var failure: TidewireException? = null
    private var request: Job? = null

    private val calls = Mutex()

    val progress: Progress? get() = current.get()

    /** A resume keeps the cursor, because the app has the records after it. A new start replaces it. */
    fun begin(at: Cursor, answer: Op, isRestart: Boolean) {
        if (progress != null && !isRestart) return
        current.set(Progress(at, answer.flag("last_more"), answer.text("last_limited")))
        onProgress()
        changes.value++
    }

    fun end(error: TidewireException) {
        failure = failure ?: error
        request?.cancel()
        changes.value++
    }

    /** The cursor moves in the caller's context, because a cancelled `withContext` drops its result. */
    suspend fun next(limit: Int): Earlier = calls.withLock {
        var page: Earlier
        do {
            val (from, step) = withContext(links.settings.platform.confined) {
                await { progress }.let { it to load(it, limit) }
            }
            page = step.page
            // A page from before a new start is dropped, because its cursor belongs to the old one.
        } while (!current.compareAndSet(from, Progress(step.before, page.hasMore, page.limited)))
        onProgress()
        page
    }

    private suspend fun load(from: Progress, limit: Int): Step {
        var before = from.before
        if (from.hasMore == false || before.isStart) return Step(Earlier(emptyList(), false, from.limited), before)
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
                ?: throw TidewireException("unavailable", "Tidewire-Before is missing: let proxies pass that header")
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
