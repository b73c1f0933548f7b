package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/** Returns the earlier of two times, of which each may be missing. */
internal fun earlier(a: Long?, b: Long?): Long? = listOfNotNull(a, b).minOrNull()

/** Returns the unix time that was [ms] ago. */
internal fun Platform.ago(ms: Long): Long = (now() - ms.coerceAtLeast(0)).coerceAtLeast(1)

/**
 * Tells from the heartbeats of one connection whether its frames are late. The node cannot say that itself, because its
 * `stale` would wait in the same backlog, or be lost in the same silent network.
 *
 * It must be made when the connection's first frame arrives, and [scope] must end with the connection.
 */
internal class Lateness(
    private val platform: Platform,
    private val scope: CoroutineScope,
    private val changed: () -> Unit,
) {
    /** While the connection is late, this is when the node sent the last heartbeat that has arrived. */
    var since: Long? = null
        private set

    private val began = platform.monotonic.markNow()
    private var lastElapsedMs = 0L
    private var baselineMs = 0.0 // This is the offset between the two clocks for a heartbeat without a delay.
    private var deadline: Deadline? = null // A quiet connection has none.
    private var timer: Job? = null
    private val ageMs get() = began.elapsedNow().inWholeMilliseconds

    private class Deadline(val ageMs: Long, val sentAt: Long, val timeoutMs: Long)

    fun heartbeat(op: Op) {
        val elapsedMs = op.number("elapsed_ms") ?: return quiet()
        val timeoutMs = op.number("timeout_ms")?.takeIf { it > 0 }?.coerceAtMost(MAX_TIMEOUT_MS) ?: return quiet()
        val offsetMs = ageMs.toDouble() - elapsedMs
        baselineMs = minOf(offsetMs, baselineMs + (elapsedMs - lastElapsedMs).coerceAtLeast(0) * MAX_DRIFT)
        lastElapsedMs = elapsedMs
        val delayMs = (offsetMs - baselineMs).toLong()
        val sentAt = platform.ago(delayMs)
        val limitMs = if (since == null) timeoutMs else timeoutMs / 2
        deadline = Deadline(ageMs + timeoutMs - delayMs, sentAt, timeoutMs)
        update(sentAt.takeIf { delayMs > limitMs })
        watch()
    }

    /**
     * Makes the connection late if its deadline has passed. After a freeze, other work may run before the timer.
     * The time of day counts too, because the monotonic clock stands still while the device sleeps.
     */
    fun check() {
        val due = deadline ?: return
        if (ageMs >= due.ageMs || platform.now() >= due.sentAt + due.timeoutMs) update(due.sentAt)
    }

    private fun watch() {
        timer?.cancel()
        check()
        val due = deadline ?: return
        if (since == null) after(minOf(due.ageMs - ageMs, CHECK_MS), ::watch)
    }

    /** This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment. */
    private fun quiet() {
        if (deadline != null) after(QUIET_MS) { update(null) }
        deadline = null
    }

    private fun after(ms: Long, then: () -> Unit) {
        timer?.cancel()
        timer = scope.launch {
            delay(ms)
            then()
        }
    }

    private fun update(time: Long?) {
        if (time == since) return
        since = time
        changed()
    }

    private companion object {
        const val MAX_DRIFT = 0.001 // The clocks of a node and a device may run this much apart.
        const val MAX_TIMEOUT_MS = 600_000L
        const val QUIET_MS = 1000L
        const val CHECK_MS = 1000L // A sleep is noticed this soon after its end.
    }
}
