package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/** The stored copy of one running list. A failed save is repeated for as long as [scope] lives. */
internal class CacheHandle(private val cacheQueue: ListCacheQueue, private val query: Query, private val scope: CoroutineScope) {
    private val layers = Layers(query.storedName)
    private val backoff = Backoff()
    private var unsaved: StoredList? = null
    private var changed: Set<String>? = emptySet() // since the last flush; null: any row
    private var inFlight: Set<String>? = emptySet() // flushed, but not known to be saved
    private var saving: Job? = null
    private var isUnconfirmed = false
    private var isAbandoned = !query.isStored

    /** The last app that showed these rows may have crashed on them. */
    var wasUnconfirmed: Boolean = false
        private set

    /** Returns the stored list, which is marked until [unmark] or a save. */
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

    /** Saves [list], in which these [subjects] have changed, after the save that is under way or waits. */
    fun save(list: StoredList, subjects: Set<String>?) {
        if (isAbandoned || !cacheQueue.isUsable) return
        unsaved = list
        changed = subjects?.let { changed?.plus(it) }?.takeIf { it.size <= list.records.size }
        if (saving?.isActive != true) flush()
    }

    /** Gives the store what is not saved yet, without waiting. */
    fun flush() {
        val list = unsaved ?: return
        // If the save under way fails, this one must bring its changes too.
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

    /** Nothing more is loaded or saved. */
    fun abandon() {
        isAbandoned = true
        unsaved = null
        saving?.cancel()
    }
}
