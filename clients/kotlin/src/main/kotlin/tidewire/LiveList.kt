package tidewire

import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.FlowCollector
import kotlinx.serialization.json.JsonElement
import okio.ByteString
import kotlin.time.Duration

/**
 * The current records of a subject. The first collector starts the list, and the last one ends it. Each gets the latest
 * snapshot first, and a slow one only the newest. The flow completes when the client is closed.
 *
 * Lists of one client with the same options are equal, so Compose keeps collecting over recompositions.
 */
public class LiveList internal constructor(
    private val client: Tidewire,
    private val lists: Lists,
    private val query: Query,
) : Flow<Snapshot> {
    override suspend fun collect(collector: FlowCollector<Snapshot>): Unit = lists.collect(query, collector)

    /**
     * Loads the next page as soon as the list is connected. Returns when the latest snapshot has the page or an error,
     * or when nobody collects any more. A collector may get that snapshot later, but `first()` returns it.
     */
    public suspend fun more(): Unit = lists.more(query)

    /**
     * Publishes as [Tidewire.publish] does, and returns when the list's latest snapshot has the change, or would have
     * if it matched the filter. As with [more], a collector may get it later. The list must cover [subject].
     */
    public suspend fun publish(
        subject: String,
        data: JsonElement? = null,
        text: String? = null,
        bytes: ByteString? = null,
        headers: Map<String, String>? = null,
        mid: String? = null,
        expires: Duration? = null,
    ): Acked {
        require(covers(query.subject, subject)) { "$subject is not in ${query.subject}: use the client's publish" }
        val acked = client.publish(subject, data, text, bytes, headers, mid, Ack.Replicated, expires)
        acked.position?.let { lists.reach(query, it) }
        return acked
    }

    /**
     * Deletes the stored lists that this one's subject covers, whatever their options. One that is live stays on the
     * screen, and is not stored again until it is started anew.
     *
     * @throws TidewireException if the store fails. The client then keeps trying.
     */
    public suspend fun forget(): Unit = lists.forget(query.subject)

    override fun equals(other: Any?): Boolean = other is LiveList && other.lists == lists && other.query == query

    override fun hashCode(): Int = query.hashCode()
}
