package tidewire

import kotlin.random.Random

/** Waits that double from [firstMs] to about half a minute, with jitter. */
internal class Backoff(private val random: Random, private val firstMs: Long = 1000) {
    private var leastMs = firstMs

    fun nextMs(): Long {
        val ms = leastMs + random.nextLong(leastMs / 4)
        leastMs = minOf(2 * leastMs, 24_000)
        return ms
    }

    fun reset() {
        leastMs = firstMs
    }
}
