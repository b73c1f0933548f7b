import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import tidewire.KeepConnected
import tidewire.Snapshot
import tidewire.Tidewire
import tidewire.TidewireException
import tidewire.outboxItemNames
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
 */
private class LifecycleModel(private val seed: Int) {
    private enum class Token { Good, Slow, Null, Throws, Hangs }

    private val world = Simulation(seed)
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
    private var client = start()

    private val steps = listOf(
        ::keep, ::keep, ::release, ::release, ::release, ::pause, ::resume, ::publish, ::publish, ::publish,
        ::changeNetwork, ::flightMode, ::cut, ::changeToken, ::recover, ::restart,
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
        ending.removeAll { it.isCompleted }
        check(ending.isEmpty() || world.now() < endingSince + 6500) { "a pause or a release does not end" }
    }

    private fun start(): Tidewire {
        val calls = ArrayList<Long>() // The running calls began at these times.
        val function = suspend { withContext(world.confined) { playToken(calls) } }
        val nodes = listOf("ws://n1/ws", "ws://n2/ws", "ws://n3/ws")
        return Tidewire(world, nodes, function, store, false, 20.seconds, null).also { started ->
            world.scope.launch { started.list("/k/*").collect { shown = it } }
        }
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
        changeNetwork()
        pass(10_000)
        val rows = shown.records.mapValues { it.value.text }
        check(shown.isLive && rows == published.toMap()) { "the list is $shown" }
        check(store.outboxItemNames().isEmpty()) { "publishes wait" }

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
        val closed = client.close()
        pausesAt = null
        world.advance(1000)
        check(closed.isCompleted && ending.all { it.isCompleted }) { "the client does not close" }
        check(world.connections.isEmpty()) { "a closed client is connected" }
        handles.clear()
        shown = Snapshot()
        client = start()
    }
}
