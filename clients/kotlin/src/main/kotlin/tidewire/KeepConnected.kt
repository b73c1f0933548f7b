package tidewire

import kotlinx.coroutines.Job
import java.io.Closeable

/** Keeps a client connected until it is released. [Tidewire.keepConnected] returns one. Any thread may release it. */
public class KeepConnected internal constructor(release: () -> Job) : Closeable {
    private val released = lazy(release)

    /**
     * Gives the handle back. If it was the last one, the client pauses 700 ms later. A second call does nothing more.
     *
     * The job completes when that pause has ended, or as soon as it is clear that there will be none. A worker waits
     * for it before it tells the system that it has finished.
     */
    public fun release(): Job = released.value

    /** Calls [release], and does not wait. */
    override fun close() {
        release()
    }
}
