package tidewire

import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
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
 * Call it on the flow that [Tidewire.records] has returned for one key, without a filter. It waits for the first
 * collector, and for a connection. After a call that has failed or was cancelled, the next one asks for the same page.
 *
 * @throws TidewireException if the page cannot be loaded, or the subscription has ended.
 */
public suspend fun Flow<Event>.earlier(limit: Int = 100): Earlier {
    require(limit in 1..MAX_LIMIT) { "limit is $limit: pass 1 to 1,000" }
    require(this is RecordFlow) { "call earlier on the flow that records returns, not on a derived one" }
    if (!isPlainKey) {
        throw TidewireException("bad_request", "earlier needs one key: subscribe without a pattern or a filter")
    }
    val waiting = combine(latest, isClientClosed) { it, isClosed -> if (isClosed) throw endedError() else it }
    return (latest.value ?: waiting.filterNotNull().first()).next(limit)
}

/** A flow of records, which knows the subscription of its [latest] collector. */
internal class RecordFlow(
    events: Flow<Event>,
    val isPlainKey: Boolean,
    val latest: MutableStateFlow<Scrollback?>,
    val isClientClosed: Flow<Boolean>,
) : Flow<Event> by events
