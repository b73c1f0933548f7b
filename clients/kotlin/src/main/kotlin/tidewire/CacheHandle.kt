package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlin.random.Random

/**
 * Loads and saves one open list. A failed save is retried for as long as [scope] is active.
 *
 * A cached row may crash the app at every launch, before the network can replace it. So a list is marked as unconfirmed
 * before it is shown, and confirmed once the app has survived that.
 */
internal class CacheHandle(
    private val cacheQueue: ListCacheQueue,
    private val query: Query,
    private val scope: CoroutineScope,
    random: Random,
) {
    private val layers = Layers(query.storedName)
    private val backoff = Backoff(random)
    private var unsaved: StoredList? = null

    // These subjects have changed since the last flush. Null means that any may have.
    private var changed: Set<String>? = emptySet()
    private var inFlight: Set<String>? = emptySet() // These changes were flushed, but their save has not succeeded yet.
    private var saving: Job? = null
    private var isUnconfirmed = false
    private var isAbandoned = !query.isStored

    /** The list was unconfirmed when it was loaded, so its rows may have crashed the app last time. */
    var wasUnconfirmed: Boolean = false
        private set

    /** Returns the stored list, and marks it as unconfirmed until [confirm] is called or it is saved. */
    suspend fun load(): StoredList? {
        if (!query.isStored) return null
        val found = cacheQueue.read { load(query, layers)?.let { it to isUnconfirmed(query) } }.await().getOrNull()
        if (found == null || isAbandoned) return null
        wasUnconfirmed = found.second
        isUnconfirmed = true
        cacheQueue.write { recordUse(query, true) }.await()
        return found.first.takeUnless { isAbandoned }
    }

    fun confirm() {
        if (isUnconfirmed && !isAbandoned) cacheQueue.write { recordUse(query, false) }
        isUnconfirmed = false
    }

    /**
     * Saves [list], in which these [subjects] have changed. If a save or its backoff is in progress, this one follows
     * it.
     */
    fun save(list: StoredList, subjects: Set<String>?) {
        if (isAbandoned || !cacheQueue.isUsable) return
        unsaved = list
        changed = subjects?.let { changed?.plus(it) }?.takeIf { it.size <= list.records.size }
        if (saving?.isActive != true) flush()
    }

    /** Queues a save of the unsaved changes now, and does not wait for it. */
    fun flush() {
        val list = unsaved ?: return
        // The save in flight may fail, so this one includes its changes too.
        val all = inFlight?.let { changed?.plus(it) }?.takeIf { it.size <= list.records.size }
        unsaved = null
        changed = emptySet()
        inFlight = all
        val result = cacheQueue.write { save(query, layers, list, all) }
        saving?.cancel()
        saving = scope.launch {
            val isSaved = result.await().getOrNull()
            if (isSaved == true) {
                inFlight = emptySet()
                isUnconfirmed = false
                backoff.reset()
            } else {
                if (isSaved == null && unsaved == null) unsaved = list
                delay(backoff.nextMs())
            }
            flush()
        }
    }

    /** Stops all further loading and saving. */
    fun abandon() {
        isAbandoned = true
        unsaved = null
        saving?.cancel()
    }
}
