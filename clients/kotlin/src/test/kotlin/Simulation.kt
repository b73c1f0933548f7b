@file:OptIn(ExperimentalCoroutinesApi::class)

import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.ExperimentalCoroutinesApi
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.test.StandardTestDispatcher
import kotlinx.coroutines.test.TestCoroutineScheduler
import kotlinx.serialization.json.jsonArray
import okhttp3.Call
import okhttp3.Request
import okhttp3.WebSocket
import okhttp3.WebSocketListener
import okio.ByteString
import tidewire.Op
import tidewire.Platform
import tidewire.kind
import tidewire.number
import tidewire.opOf
import tidewire.parseOp
import tidewire.parsePosition
import tidewire.text
import tidewire.with
import java.io.IOException
import kotlin.coroutines.CoroutineContext
import kotlin.random.Random

/**
 * Runs clients on one thread in virtual time, against a node in memory. The seed chooses how long each frame and each
 * call of the store takes, and so their order.
 */
internal class Simulation(seed: Int) : Platform {
    private val scheduler = TestCoroutineScheduler()

    override val random = Random(seed)
    override val monotonic = scheduler.timeSource
    override val confined = StandardTestDispatcher(scheduler)
    override val blocking = object : CoroutineDispatcher() {
        override fun dispatch(context: CoroutineContext, block: Runnable) = after(random.nextLong(10), block::run)
    }

    val scope = CoroutineScope(confined + SupervisorJob())
    val log = ArrayList<String>()

    /** These are the publishes that the node has written, to one partition. */
    val kafka = ArrayList<Op>()

    /** The client has neither closed these connections nor heard of their end. */
    val connections = ArrayList<Wire>()
    var dials = 0
    var isOnline = true

    /** The node knows `follows`, and refuses some publishes with `rate_limited`, so that others are skipped. */
    var hasPipelining = false

    /** The user may have so many subscriptions on all connections together. */
    var quota = 10_000

    /** These are the message ids of the requests that the node has written. */
    val requests = LinkedHashSet<String>()
    private val replies = ArrayList<String>() // These are their subjects, in the order of one partition.

    /** The time of day has gone on for this long without the monotonic clock and the timers. */
    var sleptMs = 0L

    override fun now(): Long = 1_800_000_000_000 + scheduler.currentTime + sleptMs

    override suspend fun sockets() = WebSocket.Factory { request, listener -> Wire(request, listener) }

    override suspend fun calls(): Call.Factory = error("no list of a simulation has pages")

    fun note(what: Any) {
        log += "${scheduler.currentTime} $what"
    }

    fun hasReply(mid: String?): Boolean = "/replies/anna/$mid" in replies

    fun reply(mid: String) {
        if (hasReply(mid)) return
        val subject = "/replies/anna/$mid"
        replies += subject
        connections.filter { subject in it.subjects || "/replies/anna/*" in it.subjects }.forEach { it.reply(subject) }
    }

    fun advance(ms: Long) {
        scheduler.advanceTimeBy(ms)
        scheduler.runCurrent()
    }

    private fun after(ms: Long, job: () -> Unit) {
        scope.launch {
            delay(ms)
            job()
        }
    }

    /** Delivers the frames of one direction late, but in order. */
    private inner class Lane {
        private var lastAt = 0L

        fun carry(job: () -> Unit) {
            lastAt = maxOf(lastAt + 1, now() + random.nextLong(60))
            after(lastAt - now(), job)
        }
    }

    /** One connection, with the node's end of it. */
    inner class Wire(private val request: Request, private val listener: WebSocketListener) : WebSocket {
        private val up = Lane()
        private val down = Lane()
        private val lastWritten = HashMap<String, Long?>() // This has the id of each subject's last written publish.
        val subjects = HashSet<String>()

        /** This is the value of the key that the connection holds. */
        var held: String? = null

        /** Frames are lost without a sign, as on a network that the phone has left. */
        var isDead = false

        init {
            note("dials ${request.url.host}")
            dials++
            connections += this
            val limits = opOf("heartbeat_ms" to 300_000, "max_frame_bytes" to 65_536)
            val welcome = limits.with("op" to "welcome", "version" to 1, "auth" to "required", "now" to now())
            if (isOnline) say(welcome.with("pipelining" to hasPipelining)) else down.carry(::cut)
        }

        fun cut() {
            if (connections.remove(this)) listener.onFailure(this, IOException("cut"), null)
        }

        override fun send(text: String): Boolean {
            note("> $text")
            if (!isDead) up.carry { serve(parseOp(text)) }
            return true
        }

        fun say(op: Op) = down.carry {
            if (isDead || this !in connections) return@carry
            note("< $op")
            listener.onMessage(this, "$op")
        }

        private fun serve(op: Op) {
            val answer = opOf("id" to op.number("id"), "subject" to op.text("subject"))
            val subject = op.text("subject").orEmpty()
            val isFull = connections.sumOf { it.subjects.size } >= quota
            when {
                op.kind == "hold" -> {
                    held = op.text("text")
                    say(answer.with("op" to "held", "subject" to "$subject/1"))
                }
                op.kind == "unsub" -> subjects -= subject
                op.kind == "sub" && isFull -> say(answer.with("op" to "error", "code" to "limit", "retry_ms" to 5000))
                op.kind == "sub" && (subject.startsWith("/replies/") || subject == "/more") -> watch(subject, answer)
                op.kind == "auth" -> say(answer.with("op" to "authed", "user" to "anna"))
                op.kind == "pub" -> say(publish(op, subject, answer))
                op.kind == "sub" && op.text("subject") == "/k/*" -> subscribe(op, answer)
                op.kind == "sub" -> say(answer.with("op" to "error", "code" to "forbidden", "message" to "no"))
            }
        }

        private fun publish(op: Op, subject: String, answer: Op): Op {
            val follows = op.number("follows")
            check(hasPipelining || follows == null) { "a node without pipelining has got $op" }
            val error = answer.with("op" to "error")
            if (follows != null && follows != lastWritten[subject]) return error.with("code" to "skipped")
            if (hasPipelining && random.nextInt(8) == 0) return error.with("code" to "rate_limited", "retry_ms" to 20)
            lastWritten[subject] = op.number("id")
            return answer.with("op" to "acked", "partition" to 0, "offset" to write(op))
        }

        /** As a real node does for a late retry, it looks for a duplicate only if the publish has `tried`. */
        private fun write(op: Op): Int {
            if (op.text("text") == "quick" || op.text("text") == "slow") {
                val mid = op.text("mid").orEmpty()
                requests += mid
                if (op.text("text") == "quick") this@Simulation.reply(mid)
                return 0
            }
            val earlier = kafka.indexOfFirst { it.text("mid") == op.text("mid") }
            if (earlier >= 0 && "tried" in op) return earlier
            kafka += op
            connections.filter { "/k/*" in it.subjects }.forEach { it.sayRecord(kafka.lastIndex) }
            return kafka.lastIndex
        }

        private fun subscribe(op: Op, answer: Op) {
            val seen = op["resume"]?.let { parsePosition(it.jsonArray[0]).seqno }
            val at = listOf(listOf(0, 1, seen ?: 0))
            say(answer.with("op" to "subbed", "state" to true, "at" to at, "recovered" to seen?.let { true }))
            val newest = kafka.indices.associateBy { kafka[it].text("subject") }.values.sorted()
            newest.filter { it >= (seen ?: 0) }.forEach(::sayRecord)
            say(opOf("op" to "live", "subject" to "/k/*"))
            subjects += "/k/*"
        }

        private fun watch(subject: String, answer: Op) {
            subjects += subject
            say(answer.with("op" to "subbed", "state" to true, "at" to listOf(listOf(0, 0, 0))))
            if (subject in replies) reply(subject)
            say(opOf("op" to "live", "subject" to subject))
        }

        fun reply(subject: String) {
            val position = listOf(0, 1, replies.indexOf(subject) + 1)
            say(opOf("op" to "msg", "subject" to subject, "pos" to position, "ts" to 1, "text" to "done"))
        }

        private fun sayRecord(offset: Int) {
            val record = opOf("subject" to kafka[offset].text("subject"), "text" to kafka[offset].text("text"))
            say(record.with("op" to "msg", "pos" to listOf(0, 1, offset + 1), "ts" to 1))
        }

        override fun cancel() {
            if (connections.remove(this)) note("disconnects")
        }

        override fun request(): Request = request

        override fun queueSize(): Long = 0

        override fun send(bytes: ByteString): Boolean = error("the client sends only text")

        override fun close(code: Int, reason: String?): Boolean = error("the client cancels its sockets")
    }
}
