package tidewire

import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/**
 * A purge deletes the cached lists that [subject] covers, or with [includesWider] all that overlap it. It keeps the
 * lists whose names are in [spared].
 */
internal class Purge(val subject: String, val includesWider: Boolean, val spared: Set<String> = emptySet()) {
    @Volatile
    var isDone: Boolean = false

    fun hits(list: String): Boolean = if (includesWider) overlap(subject, list) else covers(subject, list)

    /**
     * Returns whether to delete a list whose subject is unknown, by the subjects of its [rows]. Null stands for a
     * corrupt list, which is always deleted.
     */
    fun hitsRows(rows: Set<String>?): Boolean =
        rows == null || if (includesWider) rows.any(::hits) else rows.isNotEmpty() && rows.all(::hits)
}

/**
 * Queues jobs for the [ListCache] in the [UserStore]. No list is loaded or saved until all earlier purges have
 * succeeded, so that revoked rows are never shown again.
 *
 * @param open returns the stored names of the lists that have collectors.
 */
internal class ListCacheQueue(
    private val userStore: UserStore,
    private val settings: Settings,
    private val open: () -> Set<String>,
) {
    private val purges = ArrayList<Purge>()
    private var retrying: Job? = null

    val isUsable: Boolean get() = userStore.exists && !userStore.isHidden

    fun <T> read(job: ListCache.() -> T): Deferred<Result<T?>> = userStore.read(forLists = true, afterPurges(job))

    fun <T> write(job: ListCache.() -> T): Deferred<Result<T?>> = userStore.write(forLists = true, afterPurges(job))

    fun purge(purge: Purge): Deferred<Result<Unit?>>? {
        if (!isUsable) return null
        purges.removeAll { it.subject == purge.subject && it.includesWider == purge.includesWider }
        purges += purge
        val first = read {}
        retrying?.cancel()
        retrying = settings.scope.launch {
            val backoff = Backoff(settings.platform.random)
            var attempt = first
            while (attempt.await().isFailure) {
                delay(backoff.nextMs())
                attempt = read {}
            }
        }
        return first
    }

    /** Drops the purges that have not succeeded. If the user has not changed, they get one last attempt. */
    fun stop(isSameUser: Boolean) {
        retrying?.cancel()
        if (isSameUser && purges.any { !it.isDone }) read {}
        purges.clear()
    }

    private fun <T> afterPurges(job: ListCache.() -> T): ListCache.() -> T {
        purges.removeAll { it.isDone }
        val due = purges.toList()
        val names = open()
        return {
            this.open = names
            for (purge in due.filter { !it.isDone }) {
                this.purge(purge)
                purge.isDone = true
            }
            job()
        }
    }
}
