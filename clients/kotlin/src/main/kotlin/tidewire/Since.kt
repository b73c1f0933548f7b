package tidewire

import kotlin.math.ceil
import kotlin.time.Duration
import kotlin.time.DurationUnit

/** The time from which [Tidewire.records] starts. */
public class Since private constructor(internal val wire: Any) {
    override fun equals(other: Any?): Boolean = other is Since && other.wire == wire

    override fun hashCode(): Int = wire.hashCode()

    override fun toString(): String = "Since($wire)"

    public companion object {
        /** A point in time, such as `instant.toEpochMilli()`. */
        public fun epochMillis(time: Long): Since = Since(maxOf(time, 0L))

        /** So long before a node accepts the subscription, by the node's clock. It is rounded up to seconds. */
        public fun ago(duration: Duration): Since {
            require(duration.isPositive() && duration.isFinite()) { "$duration: pass a duration such as 1.hours" }
            return Since("${ceil(duration.toDouble(DurationUnit.SECONDS)).toLong()}s")
        }
    }
}
