package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch

/** The stored copy of one running list. A failed save is repeated for as long as [scope] lives. */
internal class Copy(private val copies: Copies, private val query: Query, private val scope: CoroutineScope) {
    private val layers = Layers(query.storedName)
    private val backoff = Backoff()
    private var unsaved: StoredList? = null
    private var changed: Set<String>? = emptySet() // since the last flush; null: any row
    private var underWay: Set<String>? = emptySet() // flushed, but not known to be saved
    private var saving: Job? = null
    private var isMarked = false
    private var isAbandoned = !query.isStored

    /** The last app that showed these rows may have crashed on them. */
    var isSuspect: Boolean = false
        private set

    /** Returns the stored list, which is marked until [unmark] or a save. */
    suspend fun load(): StoredList? {
        if (!query.isStored) return null
        val found = copies.read { load(query, layers)?.let { it to isMarked(query) } }.await().getOrNull()
        if (found == null || isAbandoned) return null
        isSuspect = found.second
        isMarked = true
        copies.write { mark(query, true) }.await()
        return found.first.takeUnless { isAbandoned }
    }

    fun unmark() {
        if (isMarked && !isAbandoned) copies.write { mark(query, false) }
        isMarked = false
    }

    /** Saves [list], in which these [subjects] have changed, after the save that is under way or waits. */
    fun save(list: StoredList, subjects: Set<String>?) {
        if (isAbandoned || !copies.isUsable) return
        unsaved = list
        changed = subjects?.let { changed?.plus(it) }?.takeIf { it.size <= list.records.size }
        if (saving?.isActive != true) flush()
    }

    /** Gives the store what is not saved yet, without waiting. */
    fun flush() {
        val list = unsaved ?: return
        // If the save under way fails, this one must bring its changes too.
        val all = underWay?.let { changed?.plus(it) }?.takeIf { it.size <= list.records.size }
        unsaved = null
        changed = emptySet()
        underWay = all
        val result = copies.write { save(query, layers, list, all) }
        saving?.cancel()
        saving = scope.launch {
            val isSaved = result.await().getOrNull()
            if (isSaved == true) {
                underWay = emptySet()
                isMarked = false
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
