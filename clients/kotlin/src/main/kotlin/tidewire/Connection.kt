package tidewire

import kotlinx.coroutines.CompletableJob
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.delay
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.job
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeout
import kotlinx.coroutines.yield
import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.jsonPrimitive
import okhttp3.HttpUrl
import okhttp3.HttpUrl.Companion.toHttpUrlOrNull
import okhttp3.Request

/** Returns the address of a node as OkHttp wants it; null unless it begins with `ws:` or `wss:`. */
internal fun nodeUrl(address: String): HttpUrl? =
    if (address.startsWith("ws")) "http${address.drop(2)}".toHttpUrlOrNull() else null

/** One connection to a node: its greeting, its token and its open requests. */
internal class Connection(
    private val settings: Settings,
    private val url: HttpUrl,
    private val opened: (Connection) -> Unit,
    private val heard: (Op, frame: String) -> Unit,
    private val latenessChanged: () -> Unit,
) {
    private lateinit var socket: Socket
    private lateinit var scope: CoroutineScope
    private val answers = HashMap<Long, (Op) -> Unit>()
    private var lastId = 0L
    private var maxSilenceMs = PATIENCE_MS
    private var token: String? = null
    private var user: String? = null // whom the token names; empty for nobody, null if the node does not tell
    private var renewal: CompletableJob? = null // the current attempt to show a fresh token

    var isReady = false
        private set

    val hasToken get() = token != null

    /** The largest frame that the node takes. */
    var maxFrameBytes = 0L

    /** The cluster's clock minus the device's, in milliseconds. Null: the node's release does not tell its time. */
    var skew: Long? = null

    /** The node's `welcome` replaces it. */
    var pipeline = Pipeline(false, settings.platform.monotonic)
        private set

    /** In unix milliseconds, because the monotonic clock stands still while a phone sleeps. */
    var lastFrameAt = 0L

    /** It exists from the node's `welcome` on. */
    var lateness: Lateness? = null
        private set

    // How it has ended.
    var closeCode: Int? = null
    var hasServed = false
    var hints: List<HttpUrl>? = null
    var leastWaitMs = 0L

    /** Returns or throws when the connection has ended. [refusedAt] is as for [Login.token]. */
    suspend fun run(refusedAt: Long?) {
        val sockets = settings.platform.sockets()
        token = settings.login.token(refusedAt) // first, because a node does not wait long for it
        currentCoroutineContext().ensureActive() // another user's token ends all connections
        val job = Job(currentCoroutineContext().job)
        scope = CoroutineScope(currentCoroutineContext() + job)
        socket = Socket(sockets, url)
        try {
            while (true) {
                // A time limit costs more than a frame, so it is only set when none waits.
                val next = socket.frames.tryReceive().takeIf { it.isSuccess }
                    ?: withTimeout(maxSilenceMs) { socket.frames.receiveCatching() }
                job.ensureActive()
                next.exceptionOrNull()?.let { throw it }
                val frame = next.getOrNull() ?: break
                lateness?.check()
                lastFrameAt = settings.platform.now()
                handle(parseOp(frame), frame)
                yield()
            }
            closeCode = socket.closeCode
            if (closeCode == 4001) throw TidewireException("unauthenticated", "the token is not valid, or not any more")
        } finally {
            job.cancel()
            socket.close()
        }
    }

    /** Sends a request and returns its id. [then] throws if the answer breaks the protocol. */
    fun ask(op: Op, then: (Op) -> Unit): Long {
        answers[++lastId] = then
        socket.send(op.with("id" to lastId).toString())
        return lastId
    }

    /** Runs [job] after a while. It is cancelled when the connection ends. */
    fun launch(afterMs: Long = 0, job: suspend () -> Unit): Job = scope.launch {
        delay(afterMs)
        job()
    }

    /** Sends a GET request to this node, with the connection's token. */
    suspend fun get(path: String, vararg query: Pair<String, Any?>): HttpAnswer {
        val address = checkNotNull(url.newBuilder(path))
        for ((name, value) in query) if (value != null) address.addQueryParameter(name, "$value")
        val request = Request.Builder().url(address.build())
        token?.let { request.header("Authorization", "Bearer $it") }
        return withTimeout(60_000) { settings.platform.calls().newCall(request.build()).await() }
    }

    /** Returns false if a publish of [author] would be written as nobody's. */
    fun speaksFor(author: Identity): Boolean {
        val shown = token ?: return author.isBlank
        if (user != "" || author.isBlank) return true
        // A cluster may take names from a claim that the tokens of this author have never had.
        val named = identityOf(shown)
        return author.user == null && !named.isBlank && (author.sub == null || author.sub == named.sub)
    }

    /**
     * Gets a fresh token and shows it on this connection, until that succeeds. The old one works meanwhile. The job
     * ends with the next attempt.
     *
     * @param refusedAt is as for [Login.token], so that all that was refused at about the same time shares one call.
     */
    fun renew(refusedAt: Long? = null): Job? {
        val isRenewed = token != null && token == settings.login.tokenAfter(refusedAt)
        return if (isRenewed || !settings.login.hasFunction) null else renewal ?: renewAfter(0, refusedAt)
    }

    private fun renewAfter(ms: Long?, refusedAt: Long? = null): Job {
        renewal?.complete()
        launch(ms ?: 5000) {
            val fresh = runCatching { settings.login.token(refusedAt) }
            currentCoroutineContext().ensureActive()
            fresh.onFailure { settings.report((it.cause ?: it).withCode("unauthenticated")) }
            fresh.getOrNull()?.let(::auth) ?: renewAfter(null)
        }
        return Job(scope.coroutineContext.job).also { renewal = it }
    }

    private fun handle(op: Op, frame: String) {
        if (op.kind in SERVICES) hasServed = true
        op.number("now")?.let {
            skew = it - settings.platform.now()
            settings.skew = skew
        }
        settings.warnings.addAll(op)
        val id = op.number("id")
        when {
            id != null -> answers.remove(id)?.invoke(op)
            op.kind == "welcome" -> greet(op)
            op.kind == "hb" -> lateness?.heartbeat(op)
            op.kind == "expiring" -> renew()
            op.kind == "bye" -> {
                leastWaitMs = op.retryMs ?: 0
                val named = (op["nodes"] as? JsonArray).orEmpty().take(16).map { nodeUrl(it.jsonPrimitive.content) }
                hints = named.filterNotNull().filter { it.isHttps || !url.isHttps } // never away from TLS
            }
            else -> heard(op, frame)
        }
    }

    private fun greet(op: Op) {
        require(op.number("version") == 1L) { "$url does not speak version 1 of the protocol" }
        lateness = Lateness(settings.platform, scope, latenessChanged)
        maxSilenceMs = 2 * requireNotNull(op.number("heartbeat_ms")).coerceIn(1000, 300_000)
        maxFrameBytes = requireNotNull(op.number("max_frame_bytes"))
        pipeline = Pipeline(op.flag("pipelining") == true, settings.platform.monotonic)
        if (token == null && op.text("auth") == "required") {
            throw TidewireException("unauthenticated", "the node needs a token: pass one")
        }
        if (token == null) settings.login.confirmNobody(hasCookie = !op.text("user").isNullOrEmpty())
        token?.let(::auth) ?: open()
    }

    // With the user's name the node takes nobody else's token, so publishes under way keep their author.
    private fun auth(fresh: String): Long =
        ask(opOf("op" to "auth", "token" to fresh, "user" to user?.ifEmpty { null })) { authed(fresh, it) }

    private fun authed(fresh: String, answer: Op) {
        if (answer.kind == "authed") {
            token = fresh
            user = answer.text("user")
            renewal?.complete()
            renewal = null
            settings.login.confirm(fresh, answer)
            scope.ensureActive()
            if (!isReady) open()
        } else if (answer.text("code") == "other_user") {
            throw TidewireException("connection", "another user has logged in, so the client connects again")
        } else if (isReady) {
            settings.report(answer.toException())
            renewAfter(answer.retryMs)
        } else {
            leastWaitMs = answer.retryMs ?: 0
            throw answer.toException()
        }
    }

    private fun open() {
        isReady = true
        opened(this)
    }

    private companion object {
        const val PATIENCE_MS = 20_000L // for a connection and each step of the greeting
        val SERVICES = setOf("live", "acked", "hb")
    }
}
