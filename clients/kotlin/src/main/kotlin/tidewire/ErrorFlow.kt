package tidewire

import kotlinx.coroutines.ExperimentalForInheritanceCoroutinesApi
import kotlinx.coroutines.Job
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.flow.FlowCollector
import kotlinx.coroutines.flow.SharedFlow
import kotlinx.coroutines.job
import java.util.concurrent.CopyOnWriteArraySet

/**
 * Passes a client's errors to the app, and knows which coroutines collect them. If the loss of a publish that a
 * collector makes were reported too, that could repeat for ever.
 */
@OptIn(ExperimentalForInheritanceCoroutinesApi::class)
internal class ErrorFlow(private val reports: SharedFlow<TidewireException>) : SharedFlow<TidewireException> {
    private val collectors = CopyOnWriteArraySet<Job>()

    override val replayCache: List<TidewireException> get() = reports.replayCache

    // Each collection gets a job of its own, because the caller's job may have other children that publish.
    override suspend fun collect(collector: FlowCollector<TidewireException>): Nothing = coroutineScope {
        val collection = coroutineContext.job
        collectors.add(collection)
        try {
            reports.collect(collector)
        } finally {
            collectors.remove(collection)
        }
    }

    /** Returns whether the calling coroutine is a collector, or one for which a collector waits. */
    suspend fun isCallerCollecting(): Boolean {
        val caller = currentCoroutineContext()[Job] ?: return false
        return collectors.any { includes(it, caller) }
    }

    private fun includes(parent: Job, job: Job): Boolean = parent === job || parent.children.any { includes(it, job) }
}
