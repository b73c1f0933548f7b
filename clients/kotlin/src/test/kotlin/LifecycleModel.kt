import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import tidewire.Hold
import tidewire.KeepConnected
import tidewire.Snapshot
import tidewire.Tidewire
import tidewire.TidewireException
import tidewire.text
import java.io.IOException
import kotlin.time.Duration.Companion.seconds

/** Runs the seeds of `TIDEWIRE_TEST_KOTLIN_SEEDS`, such as `7` or `1-5000`. The first five run twice. */
fun main() {
    val range = (System.getenv("TIDEWIRE_TEST_KOTLIN_SEEDS") ?: "1-30").split('-').map(String::toInt)
    var uncaught: Throwable? = null
    Thread.currentThread().setUncaughtExceptionHandler { _, e -> uncaught = e }
    try {
        for (seed in range.first()..range.last()) {
            val log = LifecycleModel(seed).run()
            if (seed < range.first() + 5) check(LifecycleModel(seed).run() == log) { "seed $seed gave two runs" }
            uncaught?.let { throw AssertionError("seed $seed: a coroutine has failed", it) }
        }
    } finally {
        Thread.currentThread().uncaughtExceptionHandler = null
    }
}

/**
 * Plays an app whose screens and workers come and go, on a network that changes, with a token function that fails.
 *
 * 1. Five seconds after a pause has begun, the client has no connection and makes none.
 * 2. Each pause and each release ends.
 * 3. A client that is not paused recovers within ten seconds of a good network, without a `resume`.
 * 4. A handle costs a connected client no connection and no token, and no pause takes it offline.
 * 5. No list is live after a change of the network.
 * 6. No call of the token function begins in the first five seconds of another.
 * 7. Each publish is written once, in the order of its subject.
 * 8. A stored publish is sent after a late login, although the app does nothing else.
 * 9. A request waits for the one that it names, and ends in its time even without a free subscription.
 * 10. Waiting requests leave the app its share of the quota.
 * 11. A client that has recovered holds the newest value of its key.
 */
private class LifecycleModel(private val seed: Int) {
    private enum class Token { Good, Slow, Null, Throws, Hangs }

    private val world = Simulation(seed).apply { hasPipelining = seed % 2 == 0 }
    private val random = world.random
    private val store = MemoryStore()
    private val published = ArrayList<Pair<String, String>>() // These are the subjects and the message ids.
    private val handles = ArrayList<KeepConnected>()
    private val ending = ArrayList<Job>() // These are the jobs of pauses and releases.
    private var endingSince = 0L
    private var pausesAt: Long? = null // If this is null, the client should be connected.
    private var token = Token.Good
    private var tokenCalls = 0
    private var wereCallsAtOnce = false
    private var shown = Snapshot()
    private val requests = LinkedHashMap<String, String?>() // The value is the request on which one depends.
    private var waiting = emptySet<String?>() // These publishes and requests are pending.
    private var hold: Hold? = null
    private var held: String? = null
    private var client = start().also(::openList)

    private val steps = listOf(
        ::keep, ::keep, ::release, ::release, ::release, ::pause, ::resume, ::publish, ::publish, ::publish,
        ::changeNetwork, ::flightMode, ::cut, ::changeToken, ::recover, ::restart,
        ::requestSome, ::changeQuota, ::changeHold, ::logInLate, ::publishSeveral,
    )

    fun run(): List<String> {
        try {
            repeat(80) {
                val step = steps.random(random)
                world.note(step.name.uppercase())
                step()
                pass(listOf(0L, 0L, 30L, 100L, 690L, 800L, 3000L, 7000L, 65_000L).random(random))
            }
            keep()
            recover()
            finishRequests()
            check(world.now() - checkNotNull(client.nodeTime) in 0..100) { "the node's time is ${client.nodeTime}" }
            val written = world.kafka.map { it.text("subject") to it.text("mid") }
            check(written.groupBy { it.first } == published.groupBy { it.first }) { "Kafka has $written" }
        } catch (e: IllegalStateException) {
            val steps = world.log.takeLast(60).joinToString("\n")
            throw AssertionError("$steps\nTIDEWIRE_TEST_KOTLIN_SEEDS=$seed: ${e.message}", e)
        }
        return world.log
    }

    private fun pass(ms: Long) {
        val quietInMs = pausesAt?.let { maxOf(0, it + 5000 - world.now()) }
        if (quietInMs == null || quietInMs > ms) {
            world.advance(ms)
        } else {
            world.advance(quietInMs)
            val dials = world.dials
            check(world.connections.isEmpty()) { "a paused client is connected" }
            world.advance(ms - quietInMs)
            check(world.dials == dials) { "a paused client has connected" }
        }
        check(!wereCallsAtOnce) { "two calls of the token function have run at once" }
        for ((mid, after) in requests) {
            check(mid !in world.requests || after !in waiting || world.hasReply(after)) { "$mid has not waited" }
        }
        ending.removeAll { it.isCompleted }
        check(ending.isEmpty() || world.now() < endingSince + 6500) { "a pause or a release does not end" }
    }

    private fun start(): Tidewire {
        val calls = ArrayList<Long>() // The running calls began at these times.
        val function = suspend { withContext(world.confined) { playToken(calls) } }
        val nodes = listOf("ws://n1/ws", "ws://n2/ws", "ws://n3/ws")
        return Tidewire(world, nodes, function, store, false, 20.seconds, "/replies/anna", "anna").also { started ->
            world.scope.launch { started.replies.collect { world.note("${it.request.mid} has ended") } }
            world.scope.launch { started.pending.collect { all -> waiting = all.map { it.mid }.toSet() } }
        }
    }

    private fun openList(of: Tidewire) {
        world.scope.launch { of.list("/k/*").collect { shown = it } }
    }

    /** The backend answers a `quick` request at once, and a `slow` one only at the end. */
    private fun request(pace: String, seconds: Int, after: String? = null, replied: () -> Unit = {}) {
        val mid = "r${requests.size}"
        requests[mid] = after
        world.scope.launch {
            try {
                client.request("/commands/$mid", text = pace, mid = mid, replyWithin = seconds.seconds, after = after)
                replied()
            } catch (e: TidewireException) {
                if (e.code !in setOf("stored", "uncertain", "limit")) throw e
            }
        }
        world.advance(0)
    }

    private fun requestSome() {
        repeat(listOf(1, 2, 6).random(random)) {
            val after = requests.keys.lastOrNull()?.takeIf { random.nextBoolean() }
            request(listOf("quick", "slow").random(random), listOf(5, 60).random(random), after)
        }
    }

    private fun changeQuota() {
        world.quota = listOf(1, 2, 3, 6, 100).random(random)
    }

    private fun changeHold() {
        hold?.close()
        held = listOf(null, "here", "away").random(random)
        hold = held?.let { client.hold("/presence/anna", text = it) }
    }

    private fun eventually(what: String, seconds: Int = 120, isDone: () -> Boolean) {
        repeat(seconds) {
            pass(1000)
            if (isDone()) return
        }
        error("never: $what; $waiting wait")
    }

    private fun logInLate() {
        flightMode()
        publish()
        token = Token.Null
        replaceClient()
        world.isOnline = true
        pass(listOf(3000L, 65_000L).random(random))
        token = Token.Good
        eventually("the stored publishes are sent") { world.kafka.size == published.size }
        openList(client)
    }

    private fun finishRequests() {
        world.quota = listOf(0, 2).random(random)
        requestSome()
        eventually("all requests end", 1000) { waiting.isEmpty() }

        world.quota = listOf(3, 6, 12).random(random)
        var replies = 0
        repeat(12) { request("slow", 86_400) { replies++ } }
        pass(listOf(3000L, 100_000L).random(random))
        var isLive = false
        world.scope.launch { client.list("/more").collect { isLive = it.isLive } }
        request("quick", 60) { replies++ }
        eventually("a list and a reply beside slow requests") { isLive && replies == 1 }
        world.requests.forEach(world::reply)
        eventually("all replies") { replies == 13 }
    }

    private suspend fun playToken(calls: MutableList<Long>): String? {
        val begunAt = world.now()
        if (calls.any { begunAt - it < 4980 }) wereCallsAtOnce = true // The client would swallow an exception.
        world.note("token ${++tokenCalls}: $token")
        calls += begunAt
        try {
            when (token) {
                Token.Good -> delay(random.nextLong(200))
                Token.Slow -> delay(random.nextLong(20_000))
                Token.Null -> return null
                Token.Throws -> throw IOException("no token")
                Token.Hangs -> CompletableDeferred<Unit>().await()
            }
            return "t"
        } finally {
            calls -= begunAt
        }
    }

    private fun keep() {
        handles += client.keepConnected()
        pausesAt = null
    }

    private fun release() {
        val handle = handles.randomOrNull(random) ?: return
        handles -= handle
        await(handle.release())
        if (random.nextBoolean()) handle.close()
        if (handles.isEmpty()) pausesAt = world.now() + 700
    }

    private fun pause() {
        await(client.pause())
        if (handles.isEmpty()) pausesAt = world.now()
    }

    private fun await(job: Job) {
        ending += job
        endingSince = world.now()
    }

    private fun resume() {
        client.resume()
        pausesAt = null
    }

    private fun publish() {
        val (subject, mid) = ("/k/${random.nextInt(3)}" to "m${published.size}").also { published += it }
        world.scope.launch {
            try {
                client.publish(subject, text = mid, mid = mid)
            } catch (e: TidewireException) {
                if (e.code != "stored") throw e
            }
        }
        world.advance(0)
    }

    private fun publishSeveral() = repeat(listOf(4, 12).random(random)) { publish() }

    private fun changeNetwork() {
        world.isOnline = true
        world.connections.forEach { it.isDead = true }
        client.networkChanged()
        world.advance(0)
        check(!shown.isLive) { "a list is live on a dead connection" }
    }

    private fun flightMode() {
        world.isOnline = false
        cut()
    }

    private fun cut() = world.connections.toList().forEach { it.cut() }

    private fun changeToken() {
        token = Token.entries.random(random)
    }

    private fun recover() {
        if (pausesAt != null) return
        token = Token.Good
        world.quota = 100
        changeNetwork()
        pass(10_000)
        val rows = shown.records.mapValues { it.value.text }
        check(shown.isLive && rows == published.toMap()) { "the list is $shown" }
        check(published.none { it.second in waiting }) { "publishes wait" }
        check(world.connections.mapNotNull { it.held } == listOfNotNull(held)) { "the key is not $held" }
        eventually("all requests end", 1000) { waiting.isEmpty() }
        pass(1000)
        check(store.names().none { "out-" in it }) { "publishes are still stored" }

        val costs = world.dials to tokenCalls
        keep()
        pause()
        release()
        pass(690) // The screen rotates.
        keep()
        pass(6000)
        check(shown.isLive && costs == world.dials to tokenCalls) { "handles have cost a connection or a token" }
    }

    private fun restart() {
        replaceClient()
        openList(client)
    }

    private fun replaceClient() {
        val closed = client.close()
        pausesAt = null
        world.advance(1000)
        check(closed.isCompleted && ending.all { it.isCompleted }) { "the client does not close" }
        check(world.connections.isEmpty()) { "a closed client is connected" }
        handles.clear()
        hold = null
        held = null
        shown = Snapshot()
        client = start()
    }
}
