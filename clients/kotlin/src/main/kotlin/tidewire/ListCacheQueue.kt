package tidewire

import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/** The deletion of the lists that [subject] covers, and maybe of wider ones, except those with the [spared] names. */
internal class Purge(val subject: String, val includesWider: Boolean, val spared: Set<String> = emptySet()) {
    @Volatile
    var isDone: Boolean = false

    fun hits(list: String): Boolean = if (includesWider) overlap(subject, list) else covers(subject, list)

    /** Judges a list whose subject is unknown by those of its [rows]. Null stands for a broken list. */
    fun hitsRows(rows: Set<String>?): Boolean =
        rows == null || if (includesWider) rows.any(::hits) else rows.isNotEmpty() && rows.all(::hits)
}

/**
 * The lists' way to the [Shelf]. Nothing is loaded or saved before all earlier purges have succeeded.
 *
 * @param open returns the stored names of the lists that have collectors.
 */
internal class ListCacheQueue(private val userStore: UserStore, private val settings: Settings, private val open: () -> Set<String>) {
    private val purges = ArrayList<Purge>()
    private var retrying: Job? = null

    val isUsable: Boolean get() = userStore.exists && !userStore.isLocked

    fun <T> read(job: ListCache.() -> T): Deferred<Result<T?>> = userStore.read(afterPurges(job))

    fun <T> write(job: ListCache.() -> T): Deferred<Result<T?>> = userStore.write(afterPurges(job))

    fun purge(purge: Purge): Deferred<Result<Unit?>>? {
        if (!isUsable) return null
        purges.removeAll { it.subject == purge.subject && it.includesWider == purge.includesWider }
        purges += purge
        val first = read {}
        retrying?.cancel()
        retrying = settings.scope.launch {
            val backoff = Backoff()
            var attempt = first
            while (attempt.await().isFailure) {
                delay(backoff.nextMs())
                attempt = read {}
            }
        }
        return first
    }

    /** Gives up the purges that have failed, after a last attempt if they are still this user's. */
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
