package tidewire

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Job
import kotlinx.coroutines.cancel
import kotlinx.coroutines.cancelChildren
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.isActive
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeoutOrNull
import kotlin.time.TimeMark

/** Keeps the rows of one query up to date, shows them and stores them. */
internal class Feed(links: Links, private val cacheQueue: ListCacheQueue, val query: Query) :
    Subscription(links, query.subject) {
    /** Null until the store has answered. */
    val snapshots = MutableStateFlow<Snapshot?>(null)
    val storedName: String = query.storedName
    var collectors = 0

    private val platform = links.settings.platform
    private val scope = CoroutineScope(links.settings.scope.coroutineContext + Job())
    private val steps = MutableStateFlow(0L) // counts what may end a wait for a position

    // What the list has.
    private var rows = Rows(query.order)
    private var rowsAt: Cursor? = null // their vector while the list is live; that of the subscription may be ahead
    private var cache = CacheHandle(cacheQueue, query, scope, platform.random)
    private var fallback: Fallback? = null // These rows are shown in place of the list's own.
    private var isWithheld = false // The cached rows are unconfirmed, so they are not shown yet.
    private var asOf: Long? = null
    private var isStale = false // While this is set, frames do not advance `asOf`.
    private var error: TidewireException? = null

    // Its subscription.
    private var liveOn: Connection? = null // null: the vector may be ahead of the rows
    private var wasLive = false
    private var askingOn: Connection? = null // it subscribes again there only after a page, or to get a vector
    private var isBounded = false // the node sends no changes of keys beyond the pages
    private var continues = false // while the `sub` after a page is made
    private var retrying: Job? = null // not null while the list is refused
    private var tokenRefusedAt: TimeMark? = null // for the first time since the list was live
    private val refusals = Backoff(platform.random)

    private var findingFallback: Job? = null
    private var showing: Job? = null
    private var saving: Job? = null
    private var paging: Job? = null
    private var resting: Job? = null // the list loads no page by itself meanwhile
    private val rests = Backoff(platform.random)
    private var pagesInARow = 0 // that it has loaded by itself

    // The user has seen this many fallback rows, so pages are loaded until the list is as long.
    private var fallbackRows = 0
    private var more: CompletableDeferred<Unit>? = null

    /** The list is loaded and gets changes. Unlike [Snapshot.isLive], this is also true while it is stale. */
    val isLive: Boolean get() = liveOn != null || askingOn != null

    fun start() {
        scope.launch {
            cache.load()?.let(::restore)
            show()
            attach()
            val mayFallBack = query.isStored && cacheQueue.isUsable
            if (mayFallBack && (asOf == null || isOneKey(subject))) findingFallback = launch { findFallback() }
            if (isWithheld) {
                links.awaitOffline(WITHHOLD_MS)
                isWithheld = false
                show()
            }
            delay(CONFIRM_AFTER_MS)
            cache.confirm()
        }
    }

    private fun restore(list: StoredList) {
        rows.add(Page(list.records.values.map(::Row), list.next, list.at))
        rows.takeChanged()
        at = list.at
        asOf = list.asOf
        isWithheld = cache.wasUnconfirmed
        cutToLimit(list.asOf)
    }

    /** Starts from a first page if the list has grown far beyond its limit, and returns whether it has. */
    private fun cutToLimit(time: Long): Boolean {
        if (query.limit == null || rows.size <= 3 * query.limit) return false
        fallback = Fallback(rows.records.values, rows.next != null, time, query.limit)
        rows = Rows(query.order)
        at = null
        return true
    }

    private suspend fun findFallback() {
        links.awaitOffline(FALLBACK_AFTER_MS)
        val backoff = Backoff(platform.random)
        while (true) {
            cacheQueue.read { findFallback(query) }.await().onSuccess { found ->
                if (found != null && found.asOf > (asOf ?: 0)) fallback = found
                return show()
            }
            delay(backoff.nextMs())
        }
    }

    /** Asks again, if the cluster has refused the list. */
    fun retry() {
        val waiting = retrying ?: return
        retrying = null
        waiting.cancel()
        attach()
    }

    /** Saves and confirms the rows. An app that pauses or closes the client has evidently survived them. */
    fun settle() {
        if (saving != null) save()
        cache.flush()
        if (!isWithheld) cache.confirm()
    }

    fun close() {
        detach()
        cache.flush()
        scope.cancel()
        more?.complete(Unit)
        steps.value++
    }

    /** Drops all that the list has, without saving it. It is stopped until [start]. */
    fun reset() {
        scope.coroutineContext.cancelChildren()
        liveOn = null
        askingOn = null
        retrying = null
        saving = null
        wasLive = false
        wasDenied = false
        paging?.cancel()
        dropRows()
        detach()
        if (snapshots.value != null) endMore(null)
    }

    /** Is called when the cached list is being deleted. A live list stays on the screen, but is not saved again. */
    fun forget() {
        if (isLive) return cache.abandon()
        val hasResumed = asOf != null
        if (hasResumed) dropRows() else dropStored()
        if (hasResumed) subscribeAgain()
        if (snapshots.value != null) show()
    }

    private fun dropRows() {
        rows = Rows(query.order)
        at = null
        asOf = null
        dropStored()
    }

    private fun dropStored() {
        cache.abandon()
        cache = CacheHandle(cacheQueue, query, scope, platform.random)
        endFallback()
    }

    private fun endFallback() {
        findingFallback?.cancel()
        fallback = null
        isWithheld = false
    }

    override fun request() = opOf(
        "state" to true,
        "filter" to query.filter,
        "conflate_ms" to query.conflateMs.takeIf { it > 0 },
        // If the node cannot resume, the list should not become shorter under the user's eyes.
        "limit" to query.limit?.coerceAtLeast(minOf(fallback?.records?.size ?: rows.size, MAX_LIMIT)),
        "order" to query.order.wire.takeIf { query.limit != null },
        "within" to true.takeIf { query.limit != null },
        "next" to rows.next.takeIf { query.limit != null && at != null },
        "continues" to true.takeIf { continues },
    )

    override fun onSubbed(answer: Op, at: Cursor, gap: String?) {
        isBounded = answer.flag("within") == true && query.order != Order.ChangedDescending
        rows.begin(answer.flag("recovered") == true, answer.text("next"), answer.number("key_at")?.toInt() ?: 0)
    }

    override fun onMessage(message: Message, at: Cursor, size: Int) {
        rows.receive(message)
        if (liveOn != null && !rows.isBehind) changed()
    }

    override fun onProgress(op: Op, at: Cursor) {
        if (liveOn != null) {
            if (op.kind != "gap") rows.settle()
            return changed()
        }
        if (op.kind != "live") return
        val hasResumedFromCache = !wasLive && !rows.isWhole
        rows.settle()
        wasLive = true
        if (error?.isDenial == true) links.permitted()
        error = null
        tokenRefusedAt = null
        refusals.reset()
        if (askingOn == null) fallbackRows = fallback?.records?.size ?: 0
        endFallback()
        if (hasResumedFromCache && cutToLimit(staleSince ?: platform.now())) {
            subscribeAgain()
            return show()
        }
        liveOn = link?.ready
        askingOn = null
        freshnessChanged()
    }

    override fun freshnessChanged() {
        val since = staleSince
        if (liveOn != null) {
            isStale = since != null
            asOf = since ?: liveOn?.lastFrameAt
            changed()
        } else if (isLive && since != null) {
            // Until `live`, the rows are those of the last `sub`, so nothing makes them fresher.
            isStale = true
            asOf = earlier(asOf, since)
            show()
        }
    }

    override fun onBreak() {
        // To resume in the middle of a first page would bring all keys that have changed after that record.
        if (query.limit != null && rows.isWhole) at = null
        if (!isLive) return
        if (liveOn == null) askingOn = null
        if (!isStale) asOf = liveOn?.lastFrameAt ?: asOf
        liveOn = null
        paging?.cancel() // the next `live` starts again
        rows.during = null
        if (saving != null) save() // from the next `subbed` on, the vector is ahead of the rows
        showing?.cancel()
        show()
    }

    override fun putOff(error: TidewireException) {
        askingOn = null
        if (!isRoutine(error)) this.error = error
        show()
    }

    /** Apps give up at a list's error, so it does not get what a healthy cluster does routinely. */
    private fun isRoutine(error: TidewireException): Boolean {
        if (error.code != "unauthenticated") return error.code == "unavailable"
        val since = tokenRefusedAt ?: platform.monotonic.markNow()
        tokenRefusedAt = since
        return since.elapsedNow().inWholeMilliseconds < TOKEN_GRACE_MS
    }

    override fun onRefused(error: TidewireException) {
        val refusedAt = links.settings.login.callCount
        retrying = scope.launch {
            do {
                delay(refusals.nextMs())
            } while (!links.mayRepeat(error.code))
            if (error.code == "forbidden" || error.code == "unauthenticated") links.renew(subject, refusedAt)
            retry()
        }
        if (error.isDenial) dropRows()
        endMore(error)
    }

    private fun changed() {
        if (!rows.isBehind) rowsAt = at
        steps.value++
        loadPages()
        saving = saving ?: scope.launch {
            delay(SAVE_EVERY_MS)
            save()
        }
        if (showing?.isActive == true) return
        // The first change is shown at once, those that follow it together.
        showing = scope.launch(start = CoroutineStart.UNDISPATCHED) {
            do {
                show()
                val shown = steps.value
                delay(SHOW_EVERY_MS)
                liveOn?.lateness?.check()
            } while (steps.value != shown)
        }
    }

    private fun show() {
        if (!isStale) asOf = liveOn?.lastFrameAt ?: asOf
        val fallback = fallback
        snapshots.value = when {
            isWithheld -> Snapshot(error = error)
            fallback != null -> Snapshot(fallback.records, false, fallback.asOf, fallback.hasMore, error)
            else -> Snapshot(rows.records, isLive && !isStale, asOf, rows.next != null, error)
        }
        steps.value++
    }

    private fun save() {
        saving?.cancel()
        saving = null
        cache.save(StoredList(rows.records, checkNotNull(rowsAt), rows.next, checkNotNull(asOf)), rows.takeChanged())
    }

    /** Returns when a snapshot has everything up to [position], or the list is refused or closed. */
    suspend fun reach(position: Position) {
        fun isDone() = !scope.isActive || retrying != null || (liveOn != null && rowsAt?.has(position) == true)
        val backoff = Backoff(platform.random, 500)
        while (withTimeoutOrNull(backoff.nextMs()) { steps.first { isDone() } } == null) {
            // No frame comes for a record that does not match the filter.
            askingOn = liveOn ?: continue
            subscribeAgain()
        }
        if (liveOn != null) show()
    }

    /** Shows more of the rows that are at hand, or loads the next page as soon as the list is connected. */
    suspend fun more() {
        if (fallback?.extend() == true) return show()
        if (retrying != null) return
        val done = more ?: CompletableDeferred()
        more = done
        loadPages()
        done.await()
    }

    private val isShort: Boolean get() = rows.next != null && rows.size < maxOf(query.limit ?: 0, fallbackRows)

    private fun loadPages() {
        val connection = liveOn ?: return
        if (!isShort) {
            fallbackRows = 0
            pagesInARow = 0
            rests.reset()
        }
        if (paging?.isActive == true || (more == null && (!isShort || resting?.isActive == true))) return
        paging = connection.launch {
            try {
                while (more != null || (isShort && pagesInARow++ < MAX_PAGES_IN_A_ROW)) {
                    loadPage(connection)
                    if (liveOn == null) return@launch // the next `live` goes on
                }
            } catch (e: TidewireException) {
                rows.during = null
                if (more == null) links.settings.report(e) else endMore(e)
            }
            if (isShort) rest()
        }
    }

    private suspend fun loadPage(connection: Connection) {
        val after = rows.next ?: return endMore(null)
        rows.during = HashMap()
        val asked = checkNotNull(rowsAt)
        val page = connection.fetchPage(query, after, asked)
        rows.add(page)
        // The page's keys may have changed since it was made, and the node has left that out.
        if (isBounded) {
            at = asked
            rowsAt = asked
        }
        error = null
        changed()
        if (page.rows.isNotEmpty()) endMore(null) // with a filter, a page may be empty
        if (isBounded) widen()
    }

    private fun widen() {
        askingOn = liveOn ?: return
        continues = true
        subscribeAgain()
        continues = false
    }

    private fun rest() {
        pagesInARow = 0
        resting?.cancel()
        resting = scope.launch {
            delay(rests.nextMs())
            resting = null
            loadPages()
        }
    }

    private fun endMore(why: TidewireException?) {
        error = why
        show()
        more?.complete(Unit)
        more = null
    }

    private companion object {
        const val SHOW_EVERY_MS = 100L
        const val SAVE_EVERY_MS = 2000L
        const val FALLBACK_AFTER_MS = 1000L
        const val TOKEN_GRACE_MS = 5000L // for the app to replace an expired token
        const val WITHHOLD_MS = 10_000L
        const val CONFIRM_AFTER_MS = 2000L
        const val MAX_PAGES_IN_A_ROW = 20
    }
}
