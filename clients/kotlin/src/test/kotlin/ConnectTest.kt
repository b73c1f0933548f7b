import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.asExecutor
import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import okhttp3.HttpUrl.Companion.toHttpUrl
import okhttp3.OkHttpClient
import tidewire.Addresses
import tidewire.Jvm
import tidewire.Tidewire
import tidewire.TokenCalls
import tidewire.opOf
import java.io.File
import java.net.InetAddress
import java.net.ServerSocket
import java.net.URLClassLoader
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.CountDownLatch
import kotlin.random.Random
import kotlin.time.Duration.Companion.seconds

fun main() {
    rollingRestartSpreadsClients()
    eachAddressIsTriedOnceARound()
    refusedListsShareTokens { "/secret/$it/*" to null }
    refusedListsShareTokens { "/secret/*" to "n=$it" } // Lists that overlap get a connection each.
    lateTokenServesUnlessOvertaken()
    hangingCallFailsAfterAMinute()
    collectorThatPublishesIsCalledOnce()
    callerDoesNotBuildOkHttp()
    defaultSocketsHaveNoDelay()
    connectsWhileTheAppsDispatchersAreBlocked()
    listIsStaleAfterASleep(hasFrame = false)
    listIsStaleAfterASleep(hasFrame = true)
}

private val nodes = listOf("n1", "n2", "n3").map { "http://$it/ws".toHttpUrl() }

private fun rollingRestartSpreadsClients() = repeat(20) { seed ->
    val random = Random(seed)
    val clients = List(300) { Addresses(nodes, inOrder = false, random) }
    var at = clients.map { it.next() }
    for (restarted in nodes) at = at.mapIndexed { i, node -> if (node == restarted) clients[i].next() else node }
    val counts = at.groupingBy { it.host }.eachCount()
    check(counts.values.max() < 200) { "seed $seed: the clients are on $counts" }
}

private fun eachAddressIsTriedOnceARound() {
    val addresses = Addresses(nodes, inOrder = false, Random(1))
    val tried = List(300) { addresses.next() }
    check(tried.chunked(3).all { it.toSet() == nodes.toSet() }) { "a round has left out a node" }
    check(tried.zipWithNext().none { (left, next) -> left == next }) { "the client has returned to the same node" }
    check(tried.chunked(3).toSet().size == 6) { "the rounds do not have all orders" }
}

private fun refusedListsShareTokens(query: (Int) -> Pair<String, String?>) {
    fun calls(lists: Int): Int {
        val world = Simulation(1)
        var calls = 0
        val client = Tidewire(world, listOf("ws://n1/ws"), { "t${++calls}" }, null, false, 20.seconds, null, null)
        for ((subject, filter) in List(lists, query)) world.scope.launch { client.list(subject, filter).collect() }
        world.advance(30_000)
        return calls
    }
    val (one, sixty) = calls(1) to calls(60)
    check(one >= 4 && sixty <= 2 * one) { "one refused list costs $one tokens, and sixty cost $sixty" }
}

/** The first call shows a login, and a change of the network begins a second one. */
private fun lateTokenServesUnlessOvertaken() {
    for ((order, expected) in listOf(listOf(0, 1) to listOf("t0", "t1"), listOf(1, 0) to listOf("t1"))) {
        val world = Simulation(1)
        val answers = ArrayList<CompletableDeferred<String>>()
        val used = ArrayList<String?>()
        val calls = TokenCalls({ CompletableDeferred<String>().also(answers::add).await() }, world.scope, world) {
            used += it
        }
        val awaited = calls.ask()
        world.advance(6000)
        calls.hurry()
        world.advance(100)
        for (call in order) {
            answers[call].complete("t$call")
            world.advance(100)
            check(awaited.isCompleted) { "the first answer has not served" }
        }
        check(used == expected) { "the client has used $used" }
    }
}

private fun hangingCallFailsAfterAMinute() {
    val world = Simulation(1)
    var calls = 0
    val token = suspend { if (++calls == 1) CompletableDeferred<String>().await() else "t" }
    val client = Tidewire(world, listOf("ws://n1/ws"), token, MemoryStore(), false, 20.seconds, null, "anna")
    world.scope.launch { client.publish("/k/1", text = "a") }
    world.advance(59_000)
    check(calls == 1) { "the function was called $calls times" }
    world.advance(3000)
    check(client.errors.replayCache.single().code == "connection" && world.kafka.size == 1) { "${world.log}" }
}

/** The outbox takes no publish of a closed client, as it takes none while it is full. */
private fun collectorThatPublishesIsCalledOnce() {
    val world = Simulation(1)
    val client = Tidewire(world, listOf("ws://n1/ws"), { "t" }, null, false, 20.seconds, null, null)
    val heard = ArrayList<String?>()
    world.scope.launch {
        client.close().join()
        launch { for (mid in listOf("a", "b")) runCatching { client.publish("/k/1", text = "x", mid = mid) } }
        client.errors.collect {
            heard.add(it.mid)
            if (heard.size < 100) runCatching { client.publish("/k/log", text = "x") }
        }
    }
    world.advance(10_000)
    check(heard == listOf("a", "b")) { "the collector has heard of $heard" }
}

/** A plain heartbeat that is handled before the timer must not cancel a deadline that has passed. */
private fun listIsStaleAfterASleep(hasFrame: Boolean) {
    val world = Simulation(1)
    val client = Tidewire(world, listOf("ws://n1/ws"), { "t" }, null, false, 20.seconds, null, null)
    var isLive = false
    world.scope.launch { client.list("/k/*").collect { isLive = it.isLive } }
    world.advance(2000)
    val wire = world.connections.single()
    wire.say(opOf("op" to "hb", "elapsed_ms" to 2000, "timeout_ms" to 10_000))
    world.advance(100)
    check(isLive) { "the list is not live before the sleep" }
    world.sleptMs = 3_600_000
    if (hasFrame) wire.say(opOf("op" to "hb"))
    world.advance(1000)
    check(!isLive) { "the list is live after a sleep, hasFrame=$hasFrame" }
}

private fun defaultSocketsHaveNoDelay() {
    val http = runBlocking { Jvm(null).sockets() } as OkHttpClient
    check(http.socketFactory.createSocket().use { it.tcpNoDelay }) { "Nagle's algorithm would delay pongs" }
}

/** A lost wake-up in the shared scheduler cannot be forced, so this shows that the client does not need it at all. */
private fun connectsWhileTheAppsDispatchersAreBlocked() {
    val cores = Runtime.getRuntime().availableProcessors()
    val end = CountDownLatch(1)
    for ((dispatcher, threads) in listOf(Dispatchers.IO to maxOf(64, cores), Dispatchers.Default to maxOf(2, cores))) {
        repeat(threads) { dispatcher.asExecutor().execute { end.await() } }
    }
    ServerSocket(0, 8, InetAddress.getByName("127.0.0.1")).use { node ->
        val client = Tidewire(listOf("ws://127.0.0.1:${node.localPort}/ws"), { "t" }, MemoryStore(), storeKey = "anna")
        client.hold("/presence/1/anna", text = "here")
        node.soTimeout = 120_000
        check(runCatching { node.accept().close() }.isSuccess) { "the client waits for the app's dispatchers" }
        runBlocking { client.close().join() }
    }
    end.countDown()
}

/** Loads the library anew, and notes the thread that first needs each class. */
private fun callerDoesNotBuildOkHttp() {
    val threads = ConcurrentHashMap<String, Thread>()
    val paths = System.getProperty("java.class.path").split(File.pathSeparator).map { File(it).toURI().toURL() }
    val loader = object : URLClassLoader(paths.toTypedArray(), getSystemClassLoader().parent) {
        override fun findClass(name: String): Class<*> {
            threads[name] = Thread.currentThread()
            return super.findClass(name)
        }
    }
    (loader.loadClass("FirstStart").getConstructor().newInstance() as Runnable).run()
    check(threads.getValue("okhttp3.OkHttpClient\$Builder") != Thread.currentThread()) { "the caller has built OkHttp" }
}

class FirstStart : Runnable {
    override fun run() {
        ServerSocket(0, 8, InetAddress.getByName("127.0.0.1")).use { node ->
            val client = Tidewire(listOf("ws://127.0.0.1:${node.localPort}/ws"))
            client.hold("/presence/1/anna", text = "here")
            node.soTimeout = 120_000
            node.accept().close()
            runBlocking { client.close().join() }
        }
    }
}
