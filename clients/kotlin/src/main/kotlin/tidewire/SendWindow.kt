package tidewire

/**
 * Limits the bytes of a connection's unanswered publishes. On a slow link the pongs would wait behind an upload, and
 * lists would go stale. So the window grows only while answers come quickly.
 */
internal class SendWindow {
    private var used = 0L

    // The window has kept a publish waiting since it was last empty. Otherwise a quick answer says nothing about a
    // larger one.
    private var hasLimited = false

    var limit: Long = MIN_BYTES
        private set

    /** Returns whether a publish of [size] bytes fits beside the unanswered ones. */
    fun admits(size: Long): Boolean {
        val fits = used + size <= limit
        if (!fits) hasLimited = true
        return fits
    }

    fun take(size: Long) {
        used += size
    }

    /** Frees the room of an attempt. [ackedAfterMs] is null unless its answer was `acked`. */
    fun release(size: Long, ackedAfterMs: Long?) {
        if (ackedAfterMs != null && ackedAfterMs > QUICK_MS) {
            limit = maxOf(MIN_BYTES, limit / 2)
        } else if (ackedAfterMs != null && hasLimited) {
            limit = minOf(MAX_BYTES, limit + size)
        }
        used -= size
        if (used == 0L) hasLimited = false
    }

    private companion object {
        const val MIN_BYTES = 2L shl 10
        const val MAX_BYTES = 256L shl 10
        const val QUICK_MS = 300L
    }
}
