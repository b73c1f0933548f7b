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
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.seconds

/** What all connections of a client share. All of them run in [scope], one thing at a time. */
internal class Settings(
    val nodes: List<HttpUrl>,
    val inOrder: Boolean,
    val maxBackoffMs: Long,
    val login: Login,
    val platform: Platform,
    val scope: CoroutineScope,
    val warnings: Warnings,
    val report: (TidewireException) -> Unit,
) {
    /** This is the clock of the node that told its time last, minus the device's. Any thread may read it. */
    @Volatile
    var skew: Long? = null
}

/** A user of a link: a subscription or the outbox. */
internal interface Rider {
    /** The link is ready for ops. */
    fun opened(connection: Connection)

    /** The connection has ended, and open requests get no answer. */
    fun broke(closeCode: Int?)

    /** The cluster refuses the connection or a request for now. It is tried again. */
    fun putOff(error: TidewireException) {}

    /** An op has come that answers no request. Throws if it breaks the protocol. */
    fun heard(op: Op, frame: String) {}

    /** The lateness of the connection has changed, or the node has sent `stale` or `fresh` for this rider. */
    fun freshnessChanged() {}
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

    private val addresses = Addresses(settings.nodes, settings.inOrder, settings.platform.random)
    private var running: Job? = null
    private var attempt: Connection? = null // The link is making or using this connection.
    private var notBefore = settings.platform.monotonic.markNow() // A node's `retry_ms` lasts until this time.
    private var refusedAt: Long? = null // The next attempt may use any token that is newer than this refusal.
    private var isBackingOff = false
    private var earlierMs = 0L
    private var readyAt = settings.platform.monotonic.markNow()

    /** The link's connections have been ready for this long in all. */
    val connectedMs: Long get() = earlierMs + if (ready == null) 0 else readyAt.elapsedNow().inWholeMilliseconds

    /** A node has refused a connection, and none has been ready since. */
    var isRefused = false
        private set

    fun add(rider: Rider) {
        riders += rider
        ready?.let(rider::opened) ?: start()
    }

    fun pause() {
        isPaused = true
        stop()
        addresses.hints = emptyList()
        notBefore = settings.platform.monotonic.markNow()
    }

    /** Leaves the connection to the outbox's sender, and makes no further one. */
    fun reserveForSender() {
        isPaused = true
        riders.filter { it !is Sender }.forEach { it.broke(null) }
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

    /** Drops the connection or the attempt, and connects again as soon as the node's `retry_ms` allows. */
    fun networkChanged() {
        if (isPaused) return
        stop()
        start()
    }

    /** Cuts the backoff short, and leaves a connection or an attempt alone. */
    fun wake() {
        if (isBackingOff) networkChanged()
    }

    /** Lets a link that is about to start use a token that is newer than a refusal (see [Login.token]). */
    fun reuseToken(refusedAt: Long) {
        if (!isPaused && running?.isActive != true) this.refusedAt = refusedAt
    }

    private fun stop() {
        running?.cancel()
        running = null
        refusedAt = null
        endAttempt()
        broke(null)
    }

    private fun start() {
        if (isPaused || running?.isActive == true) return
        running = settings.scope.launch {
            var failures = 0
            isBackingOff = true
            delay(-notBefore.elapsedNow())
            while (riders.isNotEmpty() && !isPaused) {
                isBackingOff = false
                val connection = Connection(settings, addresses.next(), ::opened, ::heard, ::latenessChanged)
                attempt = connection
                try {
                    connection.run(refusedAt.also { refusedAt = null })
                } catch (e: Exception) {
                    ensureActive() // else it is not our cancellation, but a time limit
                    val error = e.withCode("connection")
                    settings.report(error)
                    if (!connection.isReady && error.code != "connection") refused(error)
                }
                ensureActive()
                endAttempt()
                if (!connection.isReady) isOffline.value = true
                broke(connection.closeCode)
                ensureActive() // A rider may have restarted the link.
                if (connection.hasServed && connection.closeCode !in OUR_FAULT) failures = 0
                val most = minOf(settings.maxBackoffMs, 250L shl minOf(failures++, 16))
                isBackingOff = true
                delay(maxOf(connection.leastWaitMs, settings.platform.random.nextLong(most + 1)))
            }
        }
    }

    /** Keeps what the node has asked of the next attempt. */
    private fun endAttempt() {
        val connection = attempt ?: return
        attempt = null
        addresses.hints = connection.hints ?: addresses.hints
        notBefore = settings.platform.monotonic.markNow() + connection.leastWaitMs.milliseconds
    }

    private fun refused(error: TidewireException) {
        isRefused = true
        riders.toList().forEach { it.putOff(error) }
    }

    private fun opened(connection: Connection) {
        readyAt = settings.platform.monotonic.markNow()
        ready = connection
        isRefused = false
        isOffline.value = false
        riders.toList().forEach { it.opened(connection) }
    }

    private fun heard(op: Op, frame: String) = riders.toList().forEach { it.heard(op, frame) }

    private fun latenessChanged() = riders.toList().forEach { it.freshnessChanged() }

    private fun broke(closeCode: Int?) {
        earlierMs = connectedMs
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
 * @property limited is called with a subject that was refused with `limit`, and with whether it is asked for again.
 * @property permitted is called when a list that was denied is live again.
 * @param resend must offer each waiting write to [starts] again.
 * @property denied is called with a subject whose rows the user may not keep.
 */
internal class Links(
    val settings: Settings,
    val limited: (String, Boolean) -> Unit,
    val permitted: () -> Unit,
    resend: () -> Unit,
    val denied: (String) -> Unit,
) {
    private val isOffline = MutableStateFlow(false)
    private val all = mutableListOf(Link(settings, isOffline, isPaused = false))
    private var nextBadRequest = settings.platform.monotonic.markNow()

    var isPaused = false
        private set

    /** Carries the publishes, and stays open without riders. */
    val first = all[0]
    val starts: Starts = Starts(settings.scope, first, resend)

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
        nextBadRequest = settings.platform.monotonic.markNow() + 2.seconds
        return true
    }

    /** Makes sure that the next subscription to [subject] has a token that is newer than a refusal. */
    suspend fun renew(subject: String, refusedAt: Long) {
        take(subject).ready?.renew(refusedAt)?.join()
        take(subject).reuseToken(refusedAt) // Another list may have taken that link meanwhile.
    }

    fun leave(link: Link, rider: Rider) {
        link.riders -= rider
        if (link != first && link.riders.isEmpty()) all -= link.apply { pause() }
    }

    fun reconnect(): Unit = all.toList().forEach { it.reconnect() }

    fun wake(): Unit = all.toList().forEach { it.wake() }

    /** If [isDraining], only the link of the publishes connects again. */
    fun networkChanged(isDraining: Boolean): Unit =
        all.toList().forEach { if (isDraining && it != first) it.pause() else it.networkChanged() }

    /** Returns when the client is paused or an attempt to connect has failed, at the latest after [ms]. */
    suspend fun awaitOffline(ms: Long) {
        withTimeoutOrNull(ms) { isOffline.first { it } }
    }

    /** If [isSending], the first link keeps its connection for the publishes alone. */
    fun pause(isSending: Boolean = false) {
        isPaused = true
        isOffline.value = true
        all.toList().forEach { if (isSending && it == first) it.reserveForSender() else it.pause() }
    }

    fun resume() {
        isPaused = false
        isOffline.value = false
        all.toList().forEach { it.resume() }
    }
}
