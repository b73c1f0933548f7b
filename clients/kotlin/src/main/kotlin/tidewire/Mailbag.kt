package tidewire

import java.util.UUID

internal const val WAITING = "out-"
internal const val SENT = "wait-"
internal const val REFUSED = "back-"

/** How the names of a letter's entries begin. If there are several, the last one counts. */
internal val PREFIXES = listOf(WAITING, SENT, REFUSED)

internal fun Store.letterNames(): List<String> = names().filter { name -> PREFIXES.any(name::startsWith) }

/** Returns whose publishes a store without [META] has: it may have been emptied just before one was written. */
internal fun Store.findAuthor(reader: LetterReader): Identity? {
    val texts = reader.read(this) { true }.values.filterNotNull()
    return texts.firstNotNullOfOrNull { text -> Letter.parse(text)?.author?.takeIf { it.isKnown } }
}

/** Clears a store whose owner is unknown. Its publishes get names under which nobody sends or sees them. */
internal fun Store.setAside() {
    names().filter { it.startsWith(LIST) }.forEach(::delete)
    for (name in letterNames()) {
        read(name)?.let { write("unowned-$name", it) }
        delete(name)
    }
    delete(META)
}

/**
 * The outbox's entries in the store. A letter's entry has its id after one of the [PREFIXES]. A request that is sent
 * moves to [SENT], which earlier releases do not send. The outbox makes one call at a time.
 */
internal class Mailbag(private val shelf: Shelf, private val report: (TidewireException) -> Unit) {
    private val leftovers = LinkedHashSet<String>() // entries to delete, in this order
    private val reader = LetterReader()
    private var number = 0L // of the last id

    val isTidy: Boolean get() = leftovers.isEmpty()

    /** Returns all letters, oldest first. */
    suspend fun load(): Result<List<Letter>> = shelf.read {
        reader.read(store) { store.read(META) != null }
    }.await().map { texts -> parse(texts.orEmpty()) }

    private fun parse(texts: Map<String, String?>): List<Letter> =
        texts.keys.map { it.substringAfter('-') }.distinct().sorted().mapNotNull { id ->
            number = maxOf(number, id.substringBefore('-').toLongOrNull() ?: 0)
            val names = PREFIXES.map { it + id }.filter { it in texts }
            val name = names.last()
            val letter = Letter.parse(texts[name] ?: return@mapNotNull null)
            if (letter == null || (name == SENT + id && letter.until == null && letter.refusal == null)) {
                report(TidewireException("storage", "the stored publish $name cannot be read, and is left alone"))
                return@mapNotNull null
            }
            leftovers += names - name
            if (name == SENT + id) letter.moved()
            letter.id = id
            letter.isStored = true
            letter.mayBeStored = true
            letter
        }

    suspend fun add(letter: Letter): Result<Unit?> {
        letter.id = "${++number}".padStart(12, '0') + "-" + UUID.randomUUID()
        return save(letter).onFailure {
            if (letter.mayBeStored) leftovers += WAITING + letter.id
            tidy()
        }
    }

    suspend fun save(letter: Letter): Result<Unit?> {
        if (letter.mustMove) return move(SENT, letter).onSuccess { letter.moved() }
        val place = if (letter.isMoved) SENT else WAITING
        if (letter.refusal == null) return write(place, letter)
        // A full store has no room for a second entry, but the first has room for the code.
        return move(REFUSED, letter).takeIf { it.isSuccess } ?: move(place, letter)
    }

    private suspend fun move(prefix: String, letter: Letter): Result<Unit?> =
        write(prefix, letter).onSuccess { leftovers += openEntries(letter) - (prefix + letter.id) }

    private suspend fun write(prefix: String, letter: Letter): Result<Unit?> {
        val text = if (shelf.exists) letter.text(hasMessage = prefix == REFUSED) else ""
        letter.isOutdated = false
        return shelf.write {
            letter.mayBeStored = true
            writeOverLists(prefix + letter.id, text)
        }.await().onSuccess { letter.isStored = true }
    }

    /** Deletes a letter now. After a failure it is unknown whether the store has it. */
    suspend fun delete(letter: Letter): Result<Unit?> {
        val names = entries(letter)
        return shelf.read { names.forEach { store.deleteSurely(it) } }.await().onFailure { letter.isStored = false }
    }

    /** Deletes a waiting letter although the store is locked. */
    suspend fun retract(letter: Letter): Boolean = shelf.undo { deleteSurely(WAITING + letter.id) }.await().isSuccess

    /** Leaves the deletion of a letter to [tidy]. */
    fun discard(letter: Letter) {
        leftovers += entries(letter)
    }

    suspend fun tidy() {
        for (name in leftovers.toList()) {
            if (shelf.read { store.deleteSurely(name) }.await().isFailure) return
            leftovers -= name
        }
    }

    private fun entries(letter: Letter): List<String> =
        openEntries(letter) + listOfNotNull(letter.refusal?.let { REFUSED + letter.id })

    /** Returns the entries in which a letter may be waiting. A write that has failed may have taken effect. */
    private fun openEntries(letter: Letter): List<String> =
        listOfNotNull(WAITING + letter.id, (SENT + letter.id).takeIf { letter.until != null || letter.isMoved })

    /** A call that throws may have taken effect. */
    private fun Store.deleteSurely(name: String) {
        runCatching { twice { delete(name) } }.onFailure { if (read(name) != null) throw it }
    }
}
