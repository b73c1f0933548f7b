package tidewire

import kotlinx.coroutines.channels.Channel
import kotlinx.coroutines.flow.FlowCollector
import kotlinx.coroutines.launch
import kotlinx.serialization.json.JsonObject
import java.util.concurrent.atomic.AtomicLong

/**
 * A subscription to every record, for one collector. When too much waits for that, it leaves the node, and resumes when
 * half of it is taken. So a slow collector holds up no other subscription.
 *
 * @param start has the fields that say where a `sub` without a vector starts.
 */
internal class Records(
    links: Links,
    subject: String,
    private val fields: Op,
    private val start: Op,
    resume: Cursor?,
    onScrolled: () -> Unit,
) : Subscription(links, subject),
    Starter {
    val scrollback = Scrollback(links, subject, onScrolled) { link }

    private val queue = Channel<Pair<Result<Event>, Int>>(Channel.UNLIMITED) // `waiting` limits it
    private val waiting = AtomicLong()
    private var isOver = false

    // The first `subbed` says how far back this field has reached.
    private var asked = listOf("since", "last").find { resume == null && it in start }
    private var isPutOff = false // A node has refused the subscription or its connection since the last `sub`.

    /** It is not enough that the `sub` is sent first: if its answer is lost, the next one starts later. */
    override val delaysWrites: Boolean get() = !isPutOff && link?.isRefused != true

    init {
        at = resume
    }

    fun begin() {
        if (at == null && asked != "since") links.starts.add(this)
        attach()
    }

    override fun opened(connection: Connection) {
        super.opened(connection)
        if (isAsked) isPutOff = false
    }

    /** Runs in the collector's context. */
    suspend fun emitTo(collector: FlowCollector<Event>, onError: (TidewireException) -> Unit) {
        for ((event, size) in queue) {
            event.fold({ collector.emit(it) }, { onError(it.withCode("connection")) })
            val left = waiting.addAndGet(-size.toLong())
            if (left <= MAX_WAITING / 2 && left + size > MAX_WAITING / 2) {
                links.settings.scope.launch { if (link == null && !isOver) attach() }
            }
        }
    }

    fun close(error: TidewireException? = null) {
        isOver = true
        scrollback.end(error ?: endedError())
        links.starts.remove(this)
        detach()
        queue.close(error)
    }

    private fun add(event: Event, frameSize: Int = 0): Unit = enqueue(Result.success(event), frameSize)

    override fun putOff(error: TidewireException) {
        // If the connection of the writes is refused, they lose nothing by waiting.
        if (link != links.first || links.first.ready != null) isPutOff = true
        links.starts.wake()
        enqueue(Result.failure(error), error.message.length)
    }

    private fun enqueue(event: Result<Event>, frameSize: Int) {
        val size = 1024 + frameSize
        val isFull = waiting.addAndGet(size.toLong()) > MAX_WAITING
        queue.trySend(event to size)
        if (isFull) detach()
    }

    override fun request(): Op = if (at == null) JsonObject(fields + start) else fields

    override fun onSubbed(answer: Op, at: Cursor, gap: String?) {
        links.starts.remove(this)
        scrollback.begin(at, answer, isRestart = gap == "refused")
        val reason = asked?.let { startGap(it, answer) } ?: gap
        asked = null
        if (reason != null) return add(Event.Gap(at, reason))
        if (answer.flag("recovered") == true) add(Event.Recovered(at))
    }

    private fun startGap(field: String, answer: Op): String? {
        answer.text("${field}_limited")?.let { return "${field}_$it".takeUnless(NO_GAPS::contains) }
        // A node ignores a time that it cannot read, and says why in a warning.
        return "since_unsupported".takeIf { field == "since" && field !in answer }
    }

    override fun onMessage(message: Message, at: Cursor, size: Int) = add(Event.Received(at, message), size)

    override fun onProgress(op: Op, at: Cursor) {
        if (op.kind == "live") add(Event.Live(at))
        if (op.kind == "gap") add(Event.Gap(at, "${op.text("reason")}"))
    }

    override fun onRefused(error: TidewireException) = close(error)

    private companion object {
        const val MAX_WAITING = 8 shl 20

        // These reasons name the start of what the cluster serves, so nothing is lost.
        val NO_GAPS = setOf("last_start", "last_limit")
    }
}
