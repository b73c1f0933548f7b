package tidewire

import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow
import kotlinx.coroutines.flow.combine
import kotlinx.coroutines.flow.filterNotNull
import kotlinx.coroutines.flow.first

/**
 * A page of the records that came before the start of a subscription.
 *
 * @property records has the oldest first.
 * @property hasMore says that another call may bring more, even if this page is short or empty.
 * @property limited says why the node's search had to stop, such as `index`. It is null if the search was complete.
 */
public data class Earlier(val records: List<Message>, val hasMore: Boolean, val limited: String? = null)

/**
 * Returns up to [limit] records, 1 to 1,000, that precede all that the latest collector and earlier calls have got.
 *
 * Call it on the flow that [Tidewire.records] has returned for one key, without a filter or conflation. With `resume`
 * it starts at that cursor. It waits for the first collector, and for a connection. After a call that has failed or was
 * cancelled, the next one asks for the same page.
 *
 * @throws TidewireException if the page cannot be loaded, or the subscription has ended.
 */
public suspend fun Flow<Event>.earlier(limit: Int = 100): Earlier {
    require(limit in 1..MAX_LIMIT) { "limit is $limit: pass 1 to 1,000" }
    val records = asRecordFlow()
    records.refusal?.let { throw TidewireException("bad_request", it) }
    val latest = records.latest.scrollback
    val waiting = combine(latest, records.isClientClosed) { it, isClosed -> if (isClosed) throw endedError() else it }
    return (latest.value ?: waiting.filterNotNull().first()).next(limit)
}

/**
 * Whether the key may have records before those that the latest collector and [earlier] have got. It is null until a
 * node has said so, in its answer to [Last] or with a page.
 */
public val Flow<Event>.hasEarlier: StateFlow<Boolean?> get() = asRecordFlow().latest.hasEarlier

/** Why the node's search for [Last], or for the latest page of [earlier], had to stop. It is null without a reason. */
public val Flow<Event>.lastLimited: StateFlow<String?> get() = asRecordFlow().latest.lastLimited

private fun Flow<Event>.asRecordFlow(): RecordFlow =
    requireNotNull(this as? RecordFlow) { "scroll back in the flow that records returns, not in a derived one" }

/** A flow of records, which knows the subscription of its [latest] collector. */
internal class RecordFlow(
    events: Flow<Event>,
    subject: String,
    fields: Op,
    val latest: LatestCollector,
    val isClientClosed: Flow<Boolean>,
) : Flow<Event> by events {
    /** This says why [earlier] cannot work, or is null. */
    val refusal: String? = when {
        !isOneKey(subject) || "filter" in fields -> "earlier needs one key: subscribe without a pattern or a filter"
        "conflate_ms" in fields -> "earlier would miss the records that conflation skips: subscribe without conflate"
        else -> null
    }
}

/** Shows how far the latest collector of a flow has scrolled back. */
internal class LatestCollector {
    private val more = MutableStateFlow<Boolean?>(null)
    private val limited = MutableStateFlow<String?>(null)

    val scrollback = MutableStateFlow<Scrollback?>(null)
    val hasEarlier = more.asStateFlow()
    val lastLimited = limited.asStateFlow()

    fun replace(next: Scrollback) {
        scrollback.value = next
        update()
    }

    /** It is synchronized because callers of [earlier] have their own threads, and an older value must not win. */
    @Synchronized
    fun update() {
        val progress = scrollback.value?.progress
        limited.value = progress?.limited
        more.value = progress?.hasMore
    }
}
