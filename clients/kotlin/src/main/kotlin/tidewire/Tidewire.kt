package tidewire

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.channels.BufferOverflow
import kotlinx.coroutines.channels.Channel
import kotlinx.coroutines.delay
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableSharedFlow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.SharedFlow
import kotlinx.coroutines.flow.emitAll
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeoutOrNull
import kotlinx.serialization.json.JsonElement
import okhttp3.OkHttpClient
import okio.ByteString
import okio.ByteString.Companion.toByteString
import tidewire.Lifecycle.Action
import tidewire.Lifecycle.State
import java.security.SecureRandom
import java.util.logging.Logger
import kotlin.time.Duration
import kotlin.time.Duration.Companion.days
import kotlin.time.Duration.Companion.seconds

/**
 * The client of one user. For the next one, [close] it or [logout], and make another. It connects when there is
 * something to do. Any thread may use it, and none of its work happens on the caller's.
 */
public class Tidewire internal constructor(
    private val platform: Platform,
    nodes: List<String>,
    token: (suspend () -> String?)?,
    store: Store?,
    inOrder: Boolean,
    maxBackoff: Duration,
    replies: String?,
    storeKey: String?,
) {
    /**
     * @param nodes addresses such as `wss://live.example.com/ws`.
     * @param token is called for each connection, and before a token expires. A call is cancelled after a minute.
     * @param store lets lists and publishes outlive the process. If users log in, it needs a [storeKey].
     * @param http may have your own CA or proxy. If it sets a `User-Agent`, keep `okhttp/` in front:
     *   that is how nodes know that they may compress.
     * @param inOrder try the nodes in their order instead of a random one.
     * @param maxBackoff the longest wait between attempts to connect.
     * @param replies the subject under which the backend answers this user's requests: `subjectOf("replies", user)`.
     * @param storeKey the user's id. Each key has its own part of the store.
     */
    public constructor(
        nodes: List<String>,
        token: (suspend () -> String?)? = null,
        store: Store? = null,
        http: OkHttpClient? = null,
        inOrder: Boolean = false,
        maxBackoff: Duration = 20.seconds,
        replies: String? = null,
        storeKey: String? = null,
    ) : this(Jvm(http), nodes, token, store, inOrder, maxBackoff, replies, storeKey?.ifEmpty { null })

    /**
     * Hears once of each thing that a node accepts but takes for a mistake, such as a filter that can match nothing. It
     * must not block. By default warnings go to `java.util.logging`, and so to Logcat.
     */
    @Volatile
    public var onWarning: (String) -> Unit = { Logger.getLogger("tidewire").warning(it) }

    private val confined = platform.confined
    private val scope = CoroutineScope(confined + SupervisorJob())
    private val reports = MutableSharedFlow<TidewireException>(64, 2000, BufferOverflow.DROP_OLDEST)
    private val errorFlow = ErrorFlow(reports)
    private val login: Login = Login(token, scope, platform, ::learned) { userStore.leaveIfKeyless() }
    private val warnings = Warnings { warning -> scope.launch { onWarning(warning) } }
    private val settings =
        Settings(urls(nodes), inOrder, maxBackoff.inWholeMilliseconds, login, platform, scope, warnings, ::report)
    private val storePart = store?.let { StorePart(it, storeKey) }
    private val userStore: UserStore =
        UserStore(storePart, settings, ::userChanged, ::lockChanged, ::reload) { outbox.onPossibleLoss() }
    private val links: Links = Links(settings, ::limited, ::permitted, ::resend) { lists.deny(it) }
    private val lists: Lists = Lists(links, userStore, confined)
    private val outbox: Outbox = Outbox(links, userStore)
    private val holds: Holds = Holds(links)
    private val replyStem = replies
    private val watch = OwnerWatch(links, userStore)
    private val records = LinkedHashSet<Records>()
    private val lifecycle = Lifecycle()
    private val hasEnded = MutableStateFlow(false) // Unlike the lifecycle, any thread may wait for this.
    private var lingering: Job? = null // This is the delay after the last handle.
    private var draining: Job? = null // This job sends what was published before a pause.
    private var pausing: Job? = null // This is the whole of the latest pause.
    private val isStoreHidden: Boolean get() = userStore.exists && userStore.isHidden
    private val isClosed: Boolean get() = lifecycle.state == State.Closed

    init {
        require(token == null || store == null || storeKey != null) { NEEDS_KEY }
        require(replyStem == null || (replyStem.startsWith("/") && !replyStem.endsWith("/*"))) {
            "replies is $replyStem: pass a subject such as /replies/anna"
        }
        scope.launch { outbox.repairSoon() }
    }

    /**
     * What the client copes with by itself, and each publish that fails, with its content. That includes one of an
     * earlier process, and one that a full outbox does not take, but none that you withdraw or that stays in the store.
     * If the outbox does not take a publish that a collector makes itself, only that call fails. A collector that
     * publishes errors in another coroutine must skip the failures of its own publishes.
     *
     * A new collector gets the last 64 first, and a slow one misses what is more than 2,000 behind.
     */
    public val errors: SharedFlow<TidewireException> = errorFlow

    /**
     * The current time by the node's clock, in unix milliseconds like [Message.timestamp]. It is null until the first
     * connection, and goes on while the client is offline.
     */
    public val nodeTime: Long? get() = settings.skew?.let { platform.now() + it }

    /** The publishes and requests that are stored and not answered, oldest first: now, and after each change. */
    public val pending: Flow<List<Pending>> = afterEarlierCalls(outbox.pending)

    /**
     * The stored publishes that were refused, have expired or are `uncertain`, oldest first. Each stays, over restarts,
     * until you [dismiss] it or publish it again with its id. Beyond 1,000 or 8 MiB the oldest goes to [errors].
     */
    public val refused: Flow<List<Refused>> = afterEarlierCalls(outbox.refused)

    /**
     * The ends of the requests whose caller is gone: cancelled, or of an earlier process. Their replies wait until
     * somebody collects. The flow completes when the client is closed.
     */
    public val replies: Flow<Reply> = flow {
        val inbox = Channel<Pair<OutboxEntry, Reply>>(Channel.UNLIMITED) // the outbox's limits hold for it
        try {
            withContext(confined) { if (isClosed) inbox.close() else outbox.replies.listen(inbox) }
            for ((request, reply) in inbox) {
                if (!withContext(confined) { outbox.replies.markDelivered(request) }) continue
                try {
                    emit(reply)
                } finally {
                    scope.launch { outbox.finish(request) }
                }
            }
        } finally {
            scope.launch { outbox.replies.leave(inbox) }
        }
    }

    /**
     * The newest record of each key of [subject]: the stored ones at once, then the current ones, then each change.
     *
     * @param filter only the records that match, as in `state=open|paid,total>100`.
     * @param limit start with this many records, 1 to 1,000. [LiveList.more] loads as many again.
     * @param conflate the node sends at most one change of each key in this time.
     * @param store if false, the list is neither stored nor filled from the store. Use that for who is online.
     */
    public fun list(
        subject: String,
        filter: String? = null,
        order: Order = Order.Key,
        limit: Int? = null,
        conflate: Duration = Duration.ZERO,
        store: Boolean = true,
    ): LiveList {
        require(limit == null || limit in 1..1000) { "limit is $limit: pass 1 to 1,000, or null for all records" }
        val query = Query(subject, filter?.ifEmpty { null }, order, limit, conflate.inWholeMilliseconds, store)
        return LiveList(this, lists, query)
    }

    /**
     * Every record of [subject] once, each partition in order, over any break. Each collector has its own subscription.
     * The flow throws a [TidewireException] if the cluster refuses it, and completes when the client is closed.
     *
     * @param history start with the newest so many records.
     * @param resume start after this cursor instead.
     * @param left a record that does not match the [filter] any more comes as a null.
     * @param onError hears, in the collector's context, of each refusal after which the client asks again.
     */
    public fun records(
        subject: String,
        history: Int = 0,
        resume: Cursor? = null,
        filter: String? = null,
        left: Boolean = false,
        conflate: Duration = Duration.ZERO,
        onError: (TidewireException) -> Unit = {},
    ): Flow<Event> {
        val start = opOf("history" to history.takeIf { it != 0 })
        return follow(subject, subFields(filter, left, conflate), start, resume, onError)
    }

    /**
     * The same from a time on, as in `records("/prices/EURUSD", Since.ago(1.hours))`. If the node cannot start that
     * early, the first event is an [Event.Gap]. [resume] takes precedence.
     */
    public fun records(
        subject: String,
        since: Since,
        resume: Cursor? = null,
        filter: String? = null,
        left: Boolean = false,
        conflate: Duration = Duration.ZERO,
        onError: (TidewireException) -> Unit = {},
    ): Flow<Event> {
        val start = opOf("since" to since.wire)
        return follow(subject, subFields(filter, left, conflate), start, resume, onError)
    }

    /**
     * The same from the newest records of one key on, as in `records("/chat/7", Last(50))`, also if they have left the
     * node's cache. [resume] takes precedence. [hasEarlier] and [lastLimited] say where these records end, and
     * [earlier] scrolls back from there. With a reason other than `start` or `limit`, an [Event.Gap] comes first.
     */
    public fun records(
        subject: String,
        last: Last,
        resume: Cursor? = null,
        conflate: Duration = Duration.ZERO,
        onError: (TidewireException) -> Unit = {},
    ): Flow<Event> = follow(subject, subFields(null, false, conflate), opOf("last" to last.count), resume, onError)

    private fun follow(
        subject: String,
        fields: Op,
        start: Op,
        resume: Cursor?,
        onError: (TidewireException) -> Unit,
    ): Flow<Event> {
        val latest = LatestCollector()
        val events = flow {
            val subscription = Records(links, subject, fields, start, resume, latest::update)
            latest.replace(subscription.scrollback)
            try {
                withContext(confined) {
                    records += subscription
                    if (isClosed) subscription.close() else subscription.begin()
                }
                subscription.emitTo(this, onError)
            } finally {
                withContext(confined + NonCancellable) { records -= subscription.apply { close() } }
            }
        }
        return RecordFlow(events, subject, fields, latest, hasEnded)
    }

    /**
     * Stores a record, and sends it until Kafka has it once. Publishes to one key keep the order of the calls,
     * but coroutines that are launched one after the other may call in any order. If the caller is cancelled, the
     * publish goes on. It is sent after the start of the [records] that are being collected, so these get the record.
     *
     * The value is [data], [text] or [bytes]. Without any, the record deletes its key.
     *
     * @param mid the same id with the same subject is the same record. The default is random.
     * @param expires after this time no attempt starts, and a node refuses one that reaches it later. The publish then
     *   ends with `expired` or `uncertain`.
     * @throws TidewireException if it is refused, or the client is closed first.
     */
    public suspend fun publish(
        subject: String,
        data: JsonElement? = null,
        text: String? = null,
        bytes: ByteString? = null,
        headers: Map<String, String>? = null,
        mid: String? = null,
        ack: Ack = Ack.Kafka,
        expires: Duration? = null,
    ): Acked {
        val isFromCollector = errorFlow.isCallerCollecting()
        val entry = withContext(confined + NonCancellable) {
            val op = pubOp(subject, valueOf(data, text, bytes), headers, mid ?: randomId())
                .with("ack" to "replicated".takeIf { ack == Ack.Replicated })
            outbox.add(op, deadline(expires), isFromCollector)
        }
        return entry.done.await() as Acked
    }

    /**
     * Publishes, and returns the backend's reply. If the caller is cancelled or the process ends, the request goes on,
     * and its reply comes in [replies]. The client must have been made with `replies`.
     *
     * @param replyWithin if no reply has come so long after it was sent, the request fails with `uncertain`.
     * @param after the message id of an earlier request. This one is sent when that one has its reply or has failed,
     *   and is then retried for four seconds if it is `forbidden`.
     * @throws TidewireException as [publish] does. If replies cannot be read, nothing is sent.
     */
    public suspend fun request(
        subject: String,
        data: JsonElement? = null,
        text: String? = null,
        bytes: ByteString? = null,
        headers: Map<String, String>? = null,
        mid: String? = null,
        expires: Duration? = null,
        replyWithin: Duration = 1.days,
        after: String? = null,
    ): Message {
        checkNotNull(replyStem) { "a request needs the client's replies, such as subjectOf(\"replies\", user)" }
        val replyMs = minOf(replyWithin, 10_000.days).inWholeMilliseconds
        val isFromCollector = errorFlow.isCallerCollecting()
        var added: OutboxEntry? = null
        try {
            withContext(confined + NonCancellable) {
                val id = mid ?: randomId()
                val op = pubOp(subject, valueOf(data, text, bytes), headers, id)
                val reply = replyStem + subjectOf("t", id).removePrefix("/t")
                added = outbox.add(op, deadline(expires), isFromCollector, reply, replyMs, after)
            }
            val entry = checkNotNull(added)
            return (entry.done.await() as Message).also { scope.launch { outbox.finish(entry) } }
        } catch (e: CancellationException) {
            scope.launch { added?.let(outbox.replies::orphan) }
            throw e
        }
    }

    /**
     * Holds a key in the cluster's topic of presence. It exists while the client is connected, so not during a [pause].
     *
     * The value is [data], [text] or [bytes]. Holds of one subject share a key, with the value that was set last.
     */
    public fun hold(subject: String, data: JsonElement? = null, text: String? = null, bytes: ByteString? = null): Hold =
        Hold(holds, subject).also { holds.add(it, heldValue(data, text, bytes)) }

    /**
     * Takes a waiting publish back. Returns true if it was not written and never will be; its caller then gets
     * `aborted`. Otherwise it goes on.
     */
    public suspend fun withdraw(mid: String): Boolean = withContext(confined) { outbox.withdraw(mid) }

    /**
     * Deletes a publish from [refused]. It also gives up a request that is sent or has no caller, although the backend
     * may still carry that out.
     */
    public suspend fun dismiss(mid: String): Unit = withContext(confined) { outbox.dismiss(mid) }

    /**
     * Keeps the client connected until the handle is released, and ends a pause. Let each screen and each worker take
     * its own. The client pauses shortly after the last one is released, so a rotation costs no connection.
     */
    public fun keepConnected(): KeepConnected {
        scope.launch { perform(lifecycle.keep()) }
        return KeepConnected(::release)
    }

    /**
     * Connects anew, because the old connection may be dead without a sign. Call it when the device's network has
     * changed. It never ends a pause.
     */
    public fun networkChanged() {
        scope.launch { perform(lifecycle.networkChanged()) }
    }

    /**
     * Saves, sends what was published before for at most five seconds, and disconnects. The job completes when all that
     * is done. While a handle of [keepConnected] is held, it only saves.
     */
    public fun pause(): Job = scope.launch { perform(lifecycle.pause())?.join() }

    /** Ends a pause, connects anew, and asks again for refused lists. */
    public fun resume() {
        scope.launch { perform(lifecycle.resume()) }
    }

    /**
     * Ends subscriptions and holds. The job completes when the store is not used any more. The outbox stays there.
     *
     * If publishes wait for a subscription, it first sends them, for at most a second. Otherwise it does not wait for
     * the answers to publishes, whose calls fail: let them return first.
     */
    public fun close(): Job = scope.launch { end(isLogout = false) }

    /**
     * Closes the client, empties its lists, and deletes all that its key has stored, also the publishes that wait.
     *
     * @throws TidewireException if the store fails, or is another user's. You may call it again. It also throws
     *   `storage`, after the deletion, if it must leave data that was stored without a key and may be this user's.
     *   Another call does not help then.
     */
    public suspend fun logout(): Unit = withContext(confined + NonCancellable) { end(isLogout = true) }

    private fun release(): Job {
        val released = scope.launch {
            val timer = perform(lifecycle.release()) ?: return@launch
            timer.join()
            if (lifecycle.isPaused) pausing?.join()
        }
        return scope.launch { released.join() } // The handle is released even if the app cancels this job.
    }

    /** Begins what the lifecycle has decided, and returns the job of an action that takes time. */
    private fun perform(action: Action): Job? {
        if (lifecycle.state != State.Lingering) lingering?.cancel()
        when (action) {
            Action.None -> {}
            Action.Wake -> {
                outbox.resume()
                links.wake()
            }
            Action.Resume -> endPause()
            Action.Linger -> return scope.launch {
                delay(LINGER_MS)
                perform(lifecycle.lingered())
            }.also { lingering = it }
            Action.Pause -> return scope.launch(start = CoroutineStart.UNDISPATCHED) {
                drain()
                save()
            }.also { pausing = it }
            Action.Save -> return scope.launch(start = CoroutineStart.UNDISPATCHED) { save() }
            Action.Reconnect, Action.ReconnectOutbox -> {
                login.hurry()
                links.networkChanged(isDraining = action == Action.ReconnectOutbox)
            }
        }
        return null
    }

    private fun endPause() {
        draining?.cancel()
        login.hurry()
        if (userStore.isRead) login.askEarly() // a client without a connection must notice another user too
        holds.isPaused = false
        links.starts.isEnding = false
        links.resume()
        outbox.resume()
        lists.retry()
        watch.start(isUrgent = true)
    }

    private suspend fun drain() {
        draining?.cancel()
        holds.isPaused = true
        links.starts.isEnding = true
        lists.settle()
        if (!outbox.pause()) return disconnect()
        links.first.hurry()
        draining = scope.launch {
            withTimeoutOrNull(5.seconds) { outbox.drain() }
            ensureActive()
            disconnect()
        }
        while (draining?.isActive == true) draining?.join() // a later pause may take over
    }

    private fun disconnect() {
        links.pause()
        lifecycle.drained()
    }

    private suspend fun save() {
        lists.settle()
        outbox.ensureStored()
        userStore.awaitIdle()
    }

    private suspend fun end(isLogout: Boolean) {
        val isSending = !isClosed && !isLogout && outbox.isDelayed
        lifecycle.close()
        hasEnded.value = true
        lingering?.cancel()
        draining?.cancel()
        watch.stop()
        links.pause(isSending)
        lists.close(isLogout)
        records.forEach { it.close() }
        holds.close()
        if (isSending) sendLast()
        outbox.close(isLogout)
        userStore.awaitIdle()
        login.cancel()
    }

    private suspend fun sendLast() {
        outbox.isClosing = true
        links.starts.isEnding = true
        withTimeoutOrNull(1.seconds) { outbox.drain() }
        links.pause()
    }

    private fun <T> afterEarlierCalls(values: Flow<T>): Flow<T> = flow {
        withContext(confined) { outbox.enqueue {}.await() }
        emitAll(values)
    }

    private fun deadline(wait: Duration?): Long? =
        wait?.takeIf { it.isFinite() }?.let { platform.now() + it.inWholeMilliseconds }

    private fun report(error: TidewireException) {
        reports.tryEmit(error)
        // A late collector must hear of the lock, however many errors have followed.
        if (isStoreHidden && reports.replayCache.none { it.code == "other_user" }) reports.tryEmit(lockedError())
    }

    private fun resend() {
        val connection = links.first.ready ?: return
        links.first.riders.filter { it !is Subscription }.forEach { it.opened(connection) }
    }

    private fun permitted(): Unit = holds.retry()

    private fun limited(subject: String, isTemporary: Boolean): Unit = outbox.replies.limited(subject, isTemporary)

    private fun learned(earlier: Identity?, isFinal: Boolean) {
        val wasAwaiting = userStore.awaitsNode
        holds.learned(earlier, isFinal)
        userStore.checkOwner(isOtherUser = earlier != null, isFinal)
        if (userStore.awaitsNode != wasAwaiting) outbox.show()
        outbox.learned(isFinal)
    }

    private fun userChanged(mustReconnect: Boolean) {
        if (isStoreHidden) report(lockedError())
        if (isClosed) return links.pause()
        lists.restart() // first, because a list that loses its connection saves itself
        if (mustReconnect) links.reconnect()
        watch.start(isUrgent = false)
    }

    private fun lockChanged() {
        if (!isClosed) outbox.userChanged()
    }

    private fun reload() {
        if (isClosed) return
        lists.restart()
        outbox.reload()
    }

    private companion object {
        // The delay outlasts a rotation, in which Android stops an activity before it starts the next.
        const val LINGER_MS = 700L

        val random by lazy(::SecureRandom)

        fun randomId() = ByteArray(16).also(random::nextBytes).toByteString().hex()

        fun pubOp(subject: String, value: Op, headers: Map<String, String>?, mid: String) =
            value.with("op" to "pub", "subject" to subject, "mid" to mid, "headers" to headers)

        fun subFields(filter: String?, left: Boolean, conflate: Duration): Op = opOf(
            "filter" to filter?.ifEmpty { null },
            "left" to left.takeIf { it },
            "conflate_ms" to conflate.inWholeMilliseconds.takeIf { it > 0 },
        )

        fun urls(nodes: List<String>) = nodes.mapNotNull(::nodeUrl).also {
            require(it.isNotEmpty() && it.size == nodes.size) { "$nodes: pass addresses such as wss://example.com/ws" }
        }
    }
}
