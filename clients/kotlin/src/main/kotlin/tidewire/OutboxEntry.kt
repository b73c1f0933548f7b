package tidewire

import kotlinx.coroutines.CompletableDeferred
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.jsonArray
import kotlinx.serialization.json.jsonObject
import kotlinx.serialization.json.jsonPrimitive
import kotlinx.serialization.json.long
import okio.utf8Size
import kotlin.time.TimeMark

/**
 * An outbox entry is one publish, with its attempts and its state. With a [reply] it is a request.
 *
 * @property expiresAt the time from which no attempt starts, in unix milliseconds by the device's clock.
 * @property reply the subject of the reply.
 * @param replyMs how long the request waits for its reply once it has been sent. It is 0 for one that is no longer sent
 *   and was never acknowledged, which gets one check for its reply.
 * @property after the message id of an earlier request for which this one waits.
 */
internal class OutboxEntry(
    op: Op,
    val expiresAt: Long?,
    var author: Identity,
    val reply: String? = null,
    var replyMs: Long? = null,
    val after: String? = null,
) {
    var pending = Pending(op, reply?.let { RequestState.Queued })
        private set

    /**
     * If this is set, the request has been sent, and waits for its reply until this time, in unix milliseconds by the
     * device's clock.
     */
    var until: Long? = null
        private set

    /** This id is part of the names of the entry's items. Ids sort in the order of the calls. */
    lateinit var id: String

    /**
     * These are the send times of the first and the last attempt that may have been written, in unix milliseconds by
     * the cluster's clock. If the first is 0, it is unknown, and the last is by the device's clock.
     */
    var tried: Pair<Long, Long>? = null
        private set

    /** If this is set, the publish was refused and is never sent again. */
    var refusal: Refused? = null
        private set

    val size = pending.op.toString().utf8Size()
    val done = CompletableDeferred<Any>() // It completes with an Acked, or with the reply to a request.
    var hasCaller = false
    var isFromCollector = false // A collector of the client's errors has made the publish, so its loss is not reported.
    var isDelivering = false // The reply is on its way to the app.
    var isDelivered = false // The app is certain to receive the reply.
    var isAnswered = false // The reply has been seen. The request may still wait for a listener.
    var isUrgent = true // The reply may have come since the last watch began, or there was none yet.
    var limitedSince: TimeMark? = null // The limit of subscriptions first kept the request from being sent then.
    var forbiddenRetries = 0
    var isStored = false
    var mayBeStored = false // A write was started, and may have taken effect even if it threw.
    var isOutdated = false // The stored entry still lists an attempt that was undone.
    var waitsForResume = false // The publish was made while the client was paused.
    var wait: Wait? = null // The publish waits for these subscriptions. One from the store waits for none.
    var isOwn = false // The publish was made through this client, and not loaded from the store.
    var isSent = false // An attempt has been sent, and its answer is outstanding.
    var isOvertaken = false // A later publish of its subject was sent before the answer, so this one is not retried.
    private var triedBefore: Pair<Long, Long>? = null

    val mayBeWritten: Boolean get() = tried != null || until != null

    val awaitsReply: Boolean get() = until != null && refusal == null && !isDelivering

    /** The request is stored as sent, so it no longer blocks later publishes to its subject. */
    var isStoredAsSent = false
        private set

    val mustStoreAsSent: Boolean get() = until != null && refusal == null && !isStoredAsSent

    /** Returns whether the deadline for the reply has passed at [time], which is by the device's clock. */
    fun isLateAt(time: Long): Boolean = time >= (until ?: Long.MAX_VALUE)

    fun isExpiredAt(time: Long): Boolean = expiresAt != null && time >= expiresAt

    fun awaitReply(now: Long) {
        until = now + (replyMs ?: 0)
    }

    fun markStoredAsSent() {
        isStoredAsSent = true
        pending = Pending(pending.op, if (replyMs == 0L) RequestState.Queued else RequestState.Sent)
    }

    /** Moves the deadline to just after [now], so that the next watch is the last. */
    fun stopWaiting(now: Long) {
        until = until?.coerceAtMost(now + 1)
    }

    /**
     * Returns the text to store. It is padded with spaces, so that an attempt or a refusal can be recorded without
     * growing the item in a full store.
     */
    fun text(hasMessage: Boolean): String {
        val notes = opOf("tried" to tried?.toList(), "expires" to expiresAt, "code" to refusal?.code)
            .with("message" to refusal?.message?.takeIf { hasMessage })
        val request = notes.with("reply" to reply, "replyMs" to replyMs, "until" to until, "after" to after)
        val all = if (refusal == null) request else notes
        return all.with("op" to pending.op).toString() + " ".repeat(maxOf(0, NOTES_LENGTH - "$notes".length))
    }

    /** Marks the publish as refused. A request that may have been written first gets one check for its reply. */
    fun refuse(code: String, message: String, now: Long) {
        val reportedCode = if (mayBeWritten) "uncertain" else code
        val mayBeAnswered = reply != null && until == null && reportedCode == "uncertain"
        if (mayBeAnswered) replyMs = 0
        if (mayBeAnswered) awaitReply(now) else refusal = Refused(pending, reportedCode, message)
        // The node cannot check these attempts, so it would also refuse a retry that lists them.
        if (code == "uncertain") tried = null
    }

    /** Marks the publish as refused, without a check for a reply. */
    fun refuseAtOnce(code: String, message: String) {
        refusal = Refused(pending, if (mayBeWritten) "uncertain" else code, message)
    }

    /** Copies the attempts of a [refused] entry that this one retries, so that the node checks them for a duplicate. */
    fun inheritAttempts(refused: OutboxEntry) {
        if (refused.pending.mid == pending.mid && refused.pending.subject == pending.subject) tried = refused.tried
    }

    fun error(code: String, message: String, cause: Throwable? = null): TidewireException =
        TidewireException(code, message, pending.mid, cause).also { it.publish = pending }

    /** Records an attempt and returns the op to send. [sent] is its time by the cluster's clock. */
    fun attempt(sent: Long): Op {
        triedBefore = tried
        val (first, last) = tried ?: (sent to sent)
        if (first != 0L) tried = minOf(first, sent) to maxOf(last, sent)
        return pending.op.with("sent" to sent, "tried" to triedBefore?.toList())
    }

    /** Removes the latest attempt from [tried], because it is known to have written nothing. */
    fun undoAttempt() {
        tried = triedBefore
    }

    companion object {
        private const val NOTES_LENGTH = 192

        /** Parses the result of [text]. Returns null if it is corrupt. */
        fun parse(text: String): OutboxEntry? = runCatching {
            val stored = Json.parseToJsonElement(text).jsonObject
            val op = stored.getValue("op").jsonObject
            val reply = stored.text("reply")
            val replyMs = stored.number("replyMs")
            val after = stored.text("after")
            val entry = OutboxEntry(op, stored.number("expires"), Identity(stored), reply, replyMs, after)
            entry.until = stored.number("until").takeIf { reply != null }
            entry.tried = stored["tried"]?.jsonArray?.map { it.jsonPrimitive.long }?.let { it[0] to it[1] }
            entry.refusal = stored.text("code")?.let { Refused(entry.pending, it, stored.text("message") ?: it) }
            entry
        }.getOrNull()
    }
}
