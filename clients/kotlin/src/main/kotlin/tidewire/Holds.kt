package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeoutOrNull
import kotlinx.coroutines.yield
import okio.utf8Size

/** Brings the keys that the node has in line with those that the app holds. */
internal class Holds(private val links: Links) : Rider {
    /** A subject that is held. */
    private class Key(val subject: String, val backoff: Backoff) {
        val values = LinkedHashMap<Hold, Op>() // the last one counts
        var error: TidewireException? = null
        var previous: String? = null // the full subject on an earlier connection, until a node replaces it
        var wait: Wait? = null // It is set while a value is unsent, and has the deadline of the oldest such value.
        var needsUser = false // its holds are a user's, so they are not sent without that user's token

        // Of the current connection.
        var full: String? = null // the subject, while the node has the key
        var sent: Op? = null // the value that need not be sent again
        var waits = 0 // for answers and timers; nothing is sent meanwhile
        var isStuck = false // another value would be refused too, and count as a bad request

        /** Without its user, the key is about to be let go. */
        val state get() = Held(full.takeUnless { error?.code == "unauthenticated" }, error)

        fun show(full: String?, error: TidewireException?) {
            this.full = full
            this.error = error
            values.keys.forEach { it.show(state) }
        }
    }

    private val keys = LinkedHashMap<String, Key>()
    private val heldBack = HashMap<Hold, Identity>() // These holds wait for a node to name their user again.

    // These holds were made since the user's token went missing, so they are for whoever logs in next. It is null while
    // nobody has logged out.
    private var sinceLogout: HashSet<Hold>? = null
    private val hasUser get() = !links.settings.login.present.isBlank
    private val all get() = keys.values.flatMap { it.values.keys }
    private val loggedOut = TidewireException("unauthenticated", "the user has logged out")
    private val pollBackoff = Backoff(links.settings.platform.random)
    private var isPolling = false // a timer asks for a token
    private var closed: TidewireException? = null
    private var permission = Job() // Its completion ends the backoffs that have begun so far.

    /** No hold is sent, so an app in the background that connects for its outbox does not seem to be there. */
    var isPaused = false

    fun add(hold: Hold, value: Op): Unit = change {
        if (closed != null) return@change hold.show(Held(error = closed))
        val key = keys.getOrPut(hold.subject) { Key(hold.subject, Backoff(links.settings.platform.random)) }
        if (key.values.isEmpty()) key.needsUser = hasUser
        key.wait = links.starts.newWait(key.wait.takeIf { key.values.isNotEmpty() })
        key.values[hold] = value
        sinceLogout?.add(hold)
        hold.show(key.state)
    }

    fun set(hold: Hold, value: Op): Unit = change {
        val key = keys[hold.subject] ?: return@change
        val values = key.values
        if (values[hold] == value || values.remove(hold) == null) return@change
        values[hold] = value
        key.wait = links.starts.newWait(key.wait)
    }

    fun drop(hold: Hold): Unit = change { end(hold, null) }

    private fun end(hold: Hold, why: TidewireException?) {
        heldBack -= hold
        sinceLogout?.remove(hold)
        if (keys[hold.subject]?.values?.remove(hold) != null) hold.show(Held(error = why))
    }

    /** More is known of the user. A token may be missing only for a moment, so the holds wait for the next. */
    fun learned(earlier: Identity?, isFinal: Boolean) {
        if (earlier != null) (all - sinceLogout.orEmpty()).forEach { if (it !in heldBack) heldBack[it] = earlier }
        if (earlier != null || (isFinal && hasUser)) sinceLogout = null
        if (!hasUser && !links.settings.login.identity.isBlank) sinceLogout = sinceLogout ?: HashSet()
        if (isFinal) {
            for (hold in heldBack.filterValues { !it.matches(links.settings.login.identity) }.keys) {
                keys[hold.subject]?.previous = null
                end(hold, TidewireException("other_user", "another user has logged in"))
            }
            heldBack.clear()
        }
        if (hasUser) pollBackoff.reset()
        for (key in keys.values) {
            if (hasUser) key.needsUser = true
            if (hasUser || !key.needsUser) continue
            key.sent = null
            key.show(key.full, loggedOut)
        }
        if (keys.isNotEmpty()) change {}
    }

    /** Ends the backoff of refused holds, because the user may just have got the permission. */
    fun retry() {
        val granted = permission
        permission = Job()
        granted.complete()
    }

    fun close() {
        closed = TidewireException("closed", "the client is closed")
        all.forEach { end(it, closed) }
        change {}
    }

    private fun change(job: () -> Unit) {
        links.settings.scope.launch {
            job()
            yield() // a screen may close a hold and make the next one at once, and the key should outlast that
            sendAll()
        }
    }

    private fun sendAll() {
        keys.values.removeAll { it.values.isEmpty() && it.full == null && it.waits == 0 && !it.isStuck }
        if (keys.isEmpty()) links.leave(links.first, this) else links.first.add(this)
    }

    override fun opened(connection: Connection) {
        if (!isPaused) keys.values.forEach { send(connection, it) }
    }

    private fun send(connection: Connection, key: Key) {
        val isSuspended = key.needsUser && !isOfUser(connection)
        if (isSuspended && key.values.isNotEmpty()) pollToken(connection)
        val value = key.values.values.lastOrNull().takeUnless { isSuspended }
        val isDue = if (value == null) key.full != null else !key.isStuck && value != key.sent
        if (value != null && value == key.sent) key.wait = null
        if (key.waits > 0 || !isDue) return
        if (value != null && links.starts.mustWait(key.wait, connection)) return
        if (value != null) key.wait = null
        val previous = key.previous.takeIf { value != null }
        val op = (value ?: opOf()).with("op" to "hold", "subject" to key.subject, "previous" to previous)
        key.sent = value
        // The node would close the connection, again and again.
        if ("$op".utf8Size() + ENVELOPE > connection.maxFrameBytes) {
            return key.show(key.full, TidewireException("too_large", "the value is too large for a hold"))
        }
        key.waits++
        connection.ask(op) { answer ->
            key.waits--
            answered(key, answer, hasValue = value != null)
            sendAll()
        }
    }

    private fun isOfUser(connection: Connection) = hasUser && connection.speaksFor(links.settings.login.present)

    private fun pollToken(connection: Connection) {
        if (isPolling) return
        isPolling = true
        val missedAt = links.settings.login.callCount
        connection.launch(pollBackoff.nextMs()) {
            if (!isOfUser(connection)) connection.renew(missedAt)?.join()
            isPolling = false
            sendAll()
        }
    }

    private fun answered(key: Key, answer: Op, hasValue: Boolean) {
        if (answer.kind == "held" || (!hasValue && answer.retryMs == null)) {
            key.backoff.reset()
            key.previous = null
            key.show(answer.text("subject").takeIf { hasValue }, loggedOut.takeIf { key.needsUser && !hasUser })
            if (!hasValue) useRoom()
            return
        }
        val error = answer.toException()
        if (answer.retryMs != null || error.code == "forbidden" || error.code == "unauthenticated") {
            sendLater(key, answer.retryMs)
        } else {
            key.isStuck = error.code != "too_large"
        }
        key.show(key.full, error)
    }

    private fun sendLater(key: Key, waitMs: Long?) {
        val connection = links.first.ready ?: return
        key.sent = null
        key.waits++
        val refusedAt = links.settings.login.callCount
        val granted = permission
        connection.launch(waitMs ?: 0) {
            if (waitMs == null) withTimeoutOrNull(key.backoff.nextMs()) { granted.join() }
            // A fresher token may have the permission.
            if (waitMs == null && key.values.isNotEmpty()) connection.renew(refusedAt)?.join()
            key.waits--
            sendAll()
        }
    }

    /** The node has one key less, so one that was too many may fit. */
    private fun useRoom() {
        for (key in keys.values.filter { it.error?.code == "limit" }) {
            key.isStuck = false
            key.sent = null
        }
    }

    override fun heard(op: Op, frame: String) {
        if (op.kind != "unheld") return
        val key = keys[op.text("subject")] ?: return
        val reason = "${op.text("reason")}"
        val isBadValue = op.retryMs == null && (reason == "bad_request" || reason == "too_large")
        if (!isBadValue) sendLater(key, op.retryMs)
        key.show(null, TidewireException(reason, "the node has ended the hold of ${key.subject}"))
        useRoom()
        sendAll()
    }

    override fun broke(closeCode: Int?) {
        isPolling = false
        for (key in keys.values) {
            key.previous = key.full ?: key.previous
            key.sent = null
            key.waits = 0
            key.isStuck = false
            key.show(null, key.error)
        }
        change {}
    }
}
