package tidewire

import kotlin.time.TimeMark
import kotlin.time.TimeSource

/**
 * Decides which publishes of one connection may be sent before the answers to earlier ones of their subject. The rules
 * are in "Keep several publishes in flight" of clients/README.md.
 *
 * @property isSupported the node knows `follows` and `expires`.
 */
internal class Pipeline(val isSupported: Boolean, private val clock: TimeSource) {
    class Queue {
        val attempts = HashSet<Attempt>() // These have no answer yet.
        var isPipelined = false
        var errors = 0 // So many answers were not `acked`.
        var lastId: Long? = null // This is the id of the latest attempt, until that has its answer.
    }

    private val window = SendWindow()
    private val queues = HashMap<String, Queue>()

    /** These fields add at most so many bytes to a frame. */
    val envelope: Int get() = if (isSupported) 32 else 0

    fun isPipelined(subject: String): Boolean = isSupported && queues[subject]?.isPipelined == true

    /** Returns whether a publish may follow the earlier ones of its subject, which must all be in flight. */
    fun admits(subject: String, size: Long): Boolean =
        isPipelined(subject) && queues.getValue(subject).attempts.size < MAX_ATTEMPTS && window.admits(size)

    /** Reserves room for an attempt. With [isBehind] it follows the subject's latest one. */
    fun begin(subject: String, size: Long, isBehind: Boolean): Attempt {
        val queue = queues.getOrPut(subject, ::Queue)
        window.take(size)
        return Attempt(queue, size, isBehind).also { queue.attempts += it }
    }

    /** Forgets the subjects that have no publishes any more, so that their number stays bounded. */
    fun retain(subjects: Set<String>) {
        queues.entries.removeAll { it.value.attempts.isEmpty() && it.key !in subjects }
    }

    /** An attempt lasts from before it is stored until it is answered or cancelled. */
    inner class Attempt(private val queue: Queue, private val size: Long, private val isBehind: Boolean) {
        private val errorsBefore = queue.errors
        private var id: Long? = null
        private var sentAt: TimeMark? = null
        private val isBeforeError: Boolean get() = errorsBefore != queue.errors

        /** An earlier publish has failed while this attempt was being stored, so sending it could change the order. */
        val isObsolete: Boolean get() = isBehind && isBeforeError

        val follows: Long? get() = queue.lastId.takeIf { isBehind }

        fun sent(id: Long) {
            this.id = id
            queue.lastId = id
            sentAt = clock.markNow()
        }

        fun cancel() {
            queue.attempts -= this
            window.release(size, null)
        }

        fun answered(isAcked: Boolean) {
            queue.attempts -= this
            window.release(size, if (isAcked) sentAt?.elapsedNow()?.inWholeMilliseconds else null)
            if (queue.lastId == id) queue.lastId = null
            if (!isAcked) queue.errors++
            // The node will skip the unanswered attempts from before an error, so no new one may pass them.
            queue.isPipelined = !isBeforeError && queue.attempts.none { it.isBeforeError }
        }
    }

    private companion object {
        const val MAX_ATTEMPTS = 16
    }
}
