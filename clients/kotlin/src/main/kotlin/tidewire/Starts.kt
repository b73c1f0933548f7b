package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.launch

/** A subscription that would miss a record which is written before a node has set its vector. */
internal interface Starter {
    /** This is true while writes must wait for this subscription. */
    val delaysWrites: Boolean
}

/** A write waits for the subscriptions up to the number [mark], until the client has been connected for [until] ms. */
internal class Wait(val mark: Long, val until: Long)

/**
 * Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it. The
 * subjects do not matter, because a mapping or a backend may turn the write into a record of any subject. A
 * subscription takes the deadline of the first write after it, so one that never starts delays writes only once.
 *
 * @param link carries the writes.
 * @param resend must offer each waiting write to [mustWait] again.
 */
internal class Starts(private val scope: CoroutineScope, private val link: Link, private val resend: () -> Unit) {
    private class Start(val mark: Long, var until: Long? = null)

    private val starting = LinkedHashMap<Starter, Start>()
    private var count = 0L
    private var isAwaited = false
    private var timer: Job? = null
    private var wakeAt = 0L

    /** Nothing waits during a pause or a close, because those have only seconds to send. */
    var isEnding: Boolean = false
        set(value) {
            field = value
            wake()
        }

    fun add(starter: Starter) {
        starting[starter] = Start(++count)
    }

    fun remove(starter: Starter) {
        if (starting.remove(starter) != null) wake()
    }

    /** Returns the wait of a write that the app makes now. It keeps the deadline of a write that it [replaces]. */
    fun newWait(replaces: Wait? = null): Wait {
        val until = link.connectedMs + MAX_WAIT_MS
        for (start in starting.values) start.until = start.until ?: until
        return Wait(count, replaces?.until ?: until)
    }

    /** Lets the waiting writes try again. A coroutine keeps them out of the middle of a subscription's step. */
    fun wake() {
        if (isAwaited) scope.launch { resend() }
        isAwaited = false
    }

    /** Returns whether a write must not be sent on [connection] yet. */
    fun mustWait(wait: Wait?, connection: Connection): Boolean {
        if (wait == null || isEnding) return false
        for ((starter, start) in starting) {
            val until = minOf(start.until ?: 0, wait.until)
            if (start.mark > wait.mark || until <= link.connectedMs || !starter.delaysWrites) continue
            wakeBy(until, connection)
            return true
        }
        return false
    }

    private fun wakeBy(until: Long, connection: Connection) {
        isAwaited = true
        if (timer?.isActive == true && wakeAt <= until) return
        timer?.cancel()
        wakeAt = until
        timer = connection.launch(until - link.connectedMs) { wake() }
    }

    private companion object {
        const val MAX_WAIT_MS = 3000L
    }
}
