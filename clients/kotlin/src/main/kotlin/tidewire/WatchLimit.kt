package tidewire

import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.TimeSource

/**
 * Says how many replies may be watched at a time. A node does not tell the user's quota of subscriptions, which the app
 * and other devices use too. So the number halves at a refusal, and doubles again while there is none.
 */
internal class WatchLimit(private val clock: TimeSource) {
    private var reduced = MOST
    private var refusedAt = clock.markNow()
    private var burstUntil = refusedAt

    val size: Int
        get() {
            val doublings = minOf(6L, refusedAt.elapsedNow().inWholeMilliseconds / DOUBLES_AFTER_MS)
            return minOf(MOST, reduced shl doublings.toInt())
        }

    /** Notes a refusal while requests use so many subscriptions. Returns true if they have none to give up. */
    fun reduce(used: Int): Boolean {
        if (used == 0 || burstUntil.hasNotPassedNow()) return false
        reduced = maxOf(1, used / 2)
        refusedAt = clock.markNow()
        if (used > 1) burstUntil = refusedAt + BURST_MS.milliseconds
        return used == 1
    }

    private companion object {
        const val MOST = 64
        const val DOUBLES_AFTER_MS = 30_000L
        const val BURST_MS = 1000L // Refusals within this time were on their way when the number was halved.
    }
}
