package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.launch

/** A subscription that would miss a record which is written before a node has set its vector. */
internal interface Starter {
    /** This is true while writes must wait for this subscription. */
    val delaysWrites: Boolean
}

/**
 * Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it. The
 * subjects do not matter, because a mapping or a backend may turn the write into a record of any subject.
 *
 * @param resend must offer each waiting write to [mustWait] again.
 */
internal class Starts(private val scope: CoroutineScope, private val resend: () -> Unit) {
    /** On [connection], the subscriptions up to these numbers have a timer, or have used up their time. */
    private class Waits(val connection: Connection, var timed: Long = 0, var expired: Long = 0)

    private val starting = LinkedHashMap<Starter, Long>()
    private var waits: Waits? = null
    private var isAwaited = false

    /** This many subscriptions have begun. A write notes the number when the app makes it. */
    var count: Long = 0
        private set

    /** Nothing waits during a pause, because that has only seconds to send. */
    var isPaused: Boolean = false
        set(value) {
            field = value
            wake()
        }

    fun add(starter: Starter) {
        starting[starter] = ++count
    }

    fun remove(starter: Starter) {
        if (starting.remove(starter) != null) wake()
    }

    /** Lets the waiting writes try again. A coroutine keeps them out of the middle of a subscription's step. */
    fun wake() {
        if (isAwaited) scope.launch { resend() }
        isAwaited = false
    }

    /** Returns whether a write that was made after [earlier] subscriptions must not be sent on [connection] yet. */
    fun mustWait(earlier: Long, connection: Connection): Boolean {
        val current = waits?.takeIf { it.connection == connection } ?: Waits(connection).also { waits = it }
        val unexpired = current.expired + 1..earlier
        if (isPaused || starting.none { (starter, number) -> number in unexpired && starter.delaysWrites }) return false
        isAwaited = true
        if (earlier > current.timed) limitWait(current)
        return true
    }

    private fun limitWait(current: Waits) {
        val last = count
        current.timed = last
        current.connection.launch(MAX_WAIT_MS) {
            current.expired = maxOf(current.expired, last)
            wake()
        }
    }

    private companion object {
        const val MAX_WAIT_MS = 3000L
    }
}
