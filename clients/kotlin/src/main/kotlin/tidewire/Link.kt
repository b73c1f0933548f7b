package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeoutOrNull
import okhttp3.HttpUrl
import okhttp3.OkHttpClient
import kotlin.random.Random
import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeSource

/** What all connections of a client share. All of them run in [scope], one thing at a time. */
internal class Settings(
    val nodes: List<HttpUrl>,
    val inOrder: Boolean,
    val maxBackoffMs: Long,
    val login: Login,
    val http: OkHttpClient,
    val scope: CoroutineScope,
    val report: (TidewireException) -> Unit,
)

/** A user of a link: a subscription or the outbox. */
internal interface Rider {
    /** The link is ready for ops. */
    fun opened(connection: Connection)

    /** The connection has ended, and open requests get no answer. */
    fun broke(closeCode: Int?)

    /** The cluster refuses the connection or a request for now. It is tried again. */
    fun putOff(error: TidewireException) {}

    /** An op of so many characters has come that answers no request. Throws if it breaks the protocol. */
    fun heard(op: Op, size: Int) {}
}

/** One connection after the other, for as long as it has riders. */
internal class Link(
    private val settings: Settings,
    private val isOffline: MutableStateFlow<Boolean>,
    private var isPaused: Boolean,
) {
    val riders = LinkedHashSet<Rider>()

    /** Null while no ops may be sent. */
    var ready: Connection? = null
        private set

    private var node = if (settings.inOrder) 0 else Random.nextInt(settings.nodes.size)
    private var running: Job? = null
    private var isBackingOff = false

    fun add(rider: Rider) {
        riders += rider
        ready?.let(rider::opened) ?: start()
    }

    fun pause() {
        isPaused = true
        running?.cancel()
        running = null
        broke(null)
    }

    /** Connects at once: after a change of the network, the old connection may be dead without a sign. */
    fun resume() {
        pause()
        isPaused = false
        start()
    }

    /** Connects at once, unless an attempt is under way. */
    fun hurry() {
        if (isPaused || isBackingOff) resume()
    }

    fun reconnect() {
        if (!isPaused) resume()
    }

    private fun start() {
        if (isPaused || running?.isActive == true) return
        running = settings.scope.launch {
            var failures = 0
            var hints = emptyList<HttpUrl>()
            while (riders.isNotEmpty()) {
                isBackingOff = false
                val url = hints.firstOrNull() ?: settings.nodes[node++.mod(settings.nodes.size)]
                val connection = Connection(settings, url, ::opened, ::heard)
                try {
                    connection.run()
                } catch (e: Exception) {
                    ensureActive() // else it is not our cancellation, but a time limit
                    val error = e.withCode("connection")
                    settings.report(error)
                    if (!connection.isReady && error.code != "connection") riders.toList().forEach { it.putOff(error) }
                }
                ensureActive()
                if (!connection.isReady) isOffline.value = true
                broke(connection.closeCode)
                hints = connection.hints ?: hints.drop(1)
                if (connection.hasServed && connection.closeCode !in OUR_FAULT) failures = 0
                val most = minOf(settings.maxBackoffMs, 250L shl minOf(failures++, 16))
                isBackingOff = true
                delay(maxOf(connection.leastWaitMs, Random.nextLong(most + 1)))
            }
        }
    }

    private fun opened(connection: Connection) {
        ready = connection
        isOffline.value = false
        riders.toList().forEach { it.opened(connection) }
    }

    private fun heard(op: Op, size: Int) = riders.toList().forEach { it.heard(op, size) }

    private fun broke(closeCode: Int?) {
        ready = null
        riders.toList().forEach { it.broke(closeCode) }
    }

    private companion object {
        val OUR_FAULT = setOf(1007, 1009, 4001, 4009) // close codes
    }
}

/**
 * The links of a client. A record does not name its subscription, so subjects that overlap need one each.
 *
 * @property denied is called with a subject whose rows the user may not keep.
 */
internal class Links(val settings: Settings, val denied: (String) -> Unit) {
    private val isOffline = MutableStateFlow(false)
    private val all = mutableListOf(Link(settings, isOffline, isPaused = false))
    private var nextBadRequest = TimeSource.Monotonic.markNow()

    var isPaused = false
        private set

    /** Carries the publishes, and stays open without riders. */
    val first = all[0]

    /** Returns a link on which nothing overlaps with [subject]. */
    fun take(subject: String): Link =
        all.find { link -> link.riders.none { it is Subscription && overlap(it.subject, subject) } }
            ?: Link(settings, isOffline, isPaused).also { all += it }

    /**
     * Returns whether a list that was refused with [code] may ask again now. A node forgives one bad request a second,
     * and closes the connection after many.
     */
    fun mayRepeat(code: String): Boolean {
        if (code !in setOf("bad_request", "bad_subject", "limit")) return true
        if (nextBadRequest.hasNotPassedNow()) return false
        nextBadRequest = TimeSource.Monotonic.markNow() + 2.seconds
        return true
    }

    fun leave(link: Link, rider: Rider) {
        link.riders -= rider
        if (link != first && link.riders.isEmpty()) all -= link.apply { pause() }
    }

    fun reconnect(): Unit = all.toList().forEach { it.reconnect() }

    /** Returns when the client is paused or an attempt to connect has failed, at the latest after [ms]. */
    suspend fun awaitOffline(ms: Long) {
        withTimeoutOrNull(ms) { isOffline.first { it } }
    }

    fun pause() {
        isPaused = true
        isOffline.value = true
        all.toList().forEach { it.pause() }
    }

    fun resume() {
        isPaused = false
        isOffline.value = false
        all.toList().forEach { it.resume() }
    }
}
