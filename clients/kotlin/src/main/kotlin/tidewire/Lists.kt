package tidewire

import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.flow.FlowCollector
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.combine
import kotlinx.coroutines.flow.conflate
import kotlinx.coroutines.flow.filterNotNull
import kotlinx.coroutines.flow.takeWhile
import kotlinx.coroutines.withContext
import kotlin.coroutines.CoroutineContext

/** The lists of a client that have collectors. [confined] is the client's own context. */
internal class Lists(private val links: Links, userStore: UserStore, private val confined: CoroutineContext) {
    private enum class State { Open, Closed, LoggedOut }

    private val feeds = LinkedHashMap<Query, Feed>()
    private val cacheQueue = ListCacheQueue(userStore, links.settings) { feeds.values.map { it.storedName }.toSet() }
    private val state = MutableStateFlow(State.Open)

    suspend fun collect(query: Query, collector: FlowCollector<Snapshot>) {
        while (state.value == State.Open) {
            using(query) { feed ->
                val isOwn = feed.query == query
                combine(feed.snapshots, state) { snapshot, _ -> snapshot }
                    // The user may have the permission for one key and not for the list that it was taken from.
                    .takeWhile { state.value == State.Open && (isOwn || it?.error?.isDenial != true) }
                    .filterNotNull()
                    .conflate()
                    .collect { collector.emit(if (isOwn) it else it.only(query.subject)) }
            }
        }
        if (state.value == State.LoggedOut) collector.emit(Snapshot())
    }

    suspend fun more(query: Query): Unit = withContext(confined) { feeds[query]?.more() }

    suspend fun reach(query: Query, position: Position): Unit =
        using(query) { feed -> withContext(confined) { feed.reach(position) } }

    suspend fun forget(subject: String): Unit = withContext(confined) {
        if (state.value != State.Open) throw TidewireException("closed", "the client is closed")
        val purge = Purge(subject, includesWider = false)
        feeds.values.filter { purge.hits(it.subject) }.forEach { it.forget() }
        cacheQueue.purge(purge)?.await()?.onFailure { throw it.withCode("storage") }
    }

    /** The user may not see [subject] any more. A list that is live shows by that that it is still allowed. */
    fun deny(subject: String) {
        val (live, others) = feeds.values.filter { overlap(it.subject, subject) }.partition { it.isLive }
        others.forEach { it.forget() }
        cacheQueue.purge(Purge(subject, includesWider = true, spared = live.map { it.storedName }.toSet()))
    }

    fun retry(): Unit = feeds.values.forEach { it.retry() }

    fun settle(): Unit = feeds.values.forEach { it.settle() }

    /** Starts all lists anew, for another user. */
    fun restart() {
        cacheQueue.stop(isSameUser = false)
        feeds.values.forEach { it.reset() }
        feeds.values.forEach { it.start() }
    }

    fun close(isLogout: Boolean) {
        state.value = if (isLogout) State.LoggedOut else State.Closed
        settle()
        feeds.values.forEach { it.close() }
        feeds.clear()
        cacheQueue.stop(isSameUser = true)
    }

    /** Keeps a list running during [job], which is skipped if the client is closed. */
    private suspend fun using(query: Query, job: suspend (Feed) -> Unit) {
        var joined: Feed? = null
        try {
            withContext(confined) { if (state.value == State.Open) joined = join(query) }
            job(joined ?: return)
        } finally {
            withContext(confined + NonCancellable) { joined?.let(::leave) }
        }
    }

    private fun join(query: Query): Feed {
        val feed = feeds[query] ?: covering(query) ?: Feed(links, cacheQueue, query).also { feeds[query] = it }
        if (feed.collectors++ == 0) feed.start() else feed.retry()
        return feed
    }

    private fun leave(feed: Feed) {
        if (--feed.collectors == 0) feeds.remove(feed.query)?.close()
    }

    /** Returns a list that has the one key of [query]. A detail screen then needs no second connection. */
    private fun covering(query: Query): Feed? {
        if (!isOneKey(query.subject) || query.filter != null) return null
        return feeds.values.find {
            val isComplete = it.query.filter == null && it.query.limit == null && it.snapshots.value?.error == null
            val isAlike = it.query.isStored == query.isStored && it.query.conflateMs <= query.conflateMs
            isComplete && isAlike && covers(it.subject, query.subject)
        }
    }

    private fun Snapshot.only(subject: String): Snapshot =
        copy(records = listOfNotNull(records[subject]).associateBy { subject }, hasMore = false)
}
