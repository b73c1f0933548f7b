package tidewire

import kotlinx.coroutines.CompletableDeferred
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.jsonArray
import kotlinx.serialization.json.jsonObject
import kotlinx.serialization.json.jsonPrimitive
import kotlinx.serialization.json.long
import okio.utf8Size

/**
 * A publish in the outbox. With a [reply] it is a request.
 *
 * @property expiresAt in unix milliseconds by the device's clock.
 * @property reply the subject of the reply.
 * @param replyMs for how long the request waits for its reply, once it is sent.
 */
internal class OutboxEntry(
    op: Op,
    val expiresAt: Long?,
    var author: Identity,
    val reply: String? = null,
    private val replyMs: Long? = null,
) {
    var pending = Pending(op, reply?.let { RequestState.Queued })
        private set

    /** The request is sent, and waits for its reply until then: unix milliseconds by the device's clock. */
    var until: Long? = null
        private set

    /** In the store. Ids sort in the order of the calls. */
    lateinit var id: String

    /**
     * The times of the first and the last attempt that may have been written, in unix milliseconds by the cluster's
     * clock. A first of 0 is unknown, and then the last is by the device's clock.
     */
    var tried: Pair<Long, Long>? = null
        private set

    /** Not null: it is never sent again. */
    var refusal: Refused? = null
        private set

    val size = pending.op.toString().utf8Size()
    val done = CompletableDeferred<Any>() // gets an Acked, or the reply to a request
    var hasCaller = false
    var isDelivering = false // its reply is on the way to the app
    var isDelivered = false // nothing can keep its reply from the app any more
    var isStored = false
    var mayBeStored = false // a write that throws may have taken effect
    var isOutdated = false // the store has an attempt that was taken back
    var waitsForResume = false // it was published during a pause
    var isOwn = false // it was published through this client, not found in the store
    var isSent = false // an attempt waits for its answer
    private var triedBefore: Pair<Long, Long>? = null

    val isExpired: Boolean get() = expiresAt != null && System.currentTimeMillis() >= expiresAt

    val mayBeWritten: Boolean get() = tried != null || until != null

    val awaitsReply: Boolean get() = until != null && refusal == null && !isDelivering

    /** The store has it as sent, so it no longer holds up its subject. */
    val isStoredAsSent: Boolean get() = pending.state == RequestState.Sent

    val mustStoreAsSent: Boolean get() = until != null && refusal == null && !isStoredAsSent

    /** Returns whether the time for its reply is over at a time of the device. */
    fun isLateAt(time: Long): Boolean = time >= (until ?: Long.MAX_VALUE)

    fun awaitReply() {
        until = System.currentTimeMillis() + (replyMs ?: 0)
    }

    fun markStoredAsSent() {
        pending = Pending(pending.op, RequestState.Sent)
    }

    /** Returns the text for the store. It is padded, so that a full store can still note an attempt or a refusal. */
    fun text(hasMessage: Boolean): String {
        val notes = author.json.with("tried" to tried?.toList(), "expires" to expiresAt, "code" to refusal?.code)
            .with("message" to refusal?.message?.takeIf { hasMessage })
        val all = if (refusal == null) notes.with("reply" to reply, "replyMs" to replyMs, "until" to until) else notes
        return all.with("op" to pending.op).toString() + " ".repeat(maxOf(0, NOTES_LENGTH - "$notes".length))
    }

    /** A request that may have been written does not end here: its reply may come. */
    fun refuse(code: String, message: String) {
        val reportedCode = if (mayBeWritten) "uncertain" else code
        val mayBeAnswered = reply != null && until == null && reportedCode == "uncertain"
        if (mayBeAnswered) awaitReply() else refusal = Refused(pending, reportedCode, message)
        if (code == "uncertain") tried = null // a repeat that named these attempts would be refused too
    }

    /** If this publish repeats the [refused] one, the node must look for the attempts of that. */
    fun inheritAttempts(refused: OutboxEntry) {
        if (refused.pending.mid == pending.mid && refused.pending.subject == pending.subject) tried = refused.tried
    }

    fun error(code: String, message: String, cause: Throwable? = null): TidewireException =
        TidewireException(code, message, pending.mid, cause).also { it.publish = pending }

    /**
     * Notes an attempt and returns its op; null if the node could not tell it from a new publish.
     *
     * [skew] is null for a node of a release that does not search Kafka for earlier attempts. It remembers ids only for
     * a short time.
     */
    fun attempt(now: Long, skew: Long?): Op? {
        triedBefore = tried
        if (skew == null) {
            val (first, last) = tried ?: (0L to now).also { tried = it }
            return pending.op.takeIf { first == 0L && now - last in -60_000..60_000 }
        }
        val sent = now + skew
        val (first, last) = tried ?: (sent to sent)
        if (first != 0L) tried = minOf(first, sent) to maxOf(last, sent)
        return pending.op.with("sent" to sent, "tried" to triedBefore?.toList())
    }

    /** The latest attempt has written nothing. */
    fun undoAttempt() {
        tried = triedBefore
    }

    companion object {
        private const val NOTES_LENGTH = 192

        /** Reads what [text] has returned. Returns null if it is broken. */
        fun parse(text: String): OutboxEntry? = runCatching {
            val stored = Json.parseToJsonElement(text).jsonObject
            val op = stored.getValue("op").jsonObject
            val reply = stored.text("reply")
            val entry = OutboxEntry(op, stored.number("expires"), Identity(stored), reply, stored.number("replyMs"))
            entry.until = stored.number("until").takeIf { reply != null }
            entry.tried = stored["tried"]?.jsonArray?.map { it.jsonPrimitive.long }?.let { it[0] to it[1] }
            entry.refusal = stored.text("code")?.let { Refused(entry.pending, it, stored.text("message") ?: it) }
            entry
        }.getOrNull()
    }
}
