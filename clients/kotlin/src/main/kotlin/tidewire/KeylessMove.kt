package tidewire

import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeMark

/** The id of a moved outbox entry begins with this, so that it sorts before the key's own entries and equals none. */
private const val MOVED = "000000000000-"

/** This item of the keyless part has the tag of the key to which that part is being moved, and the verdict. */
private const val MARKER = "moving"

private const val OWNER_LOST = "the store has lost its owner: its publishes stay unsent in unowned-*"

/**
 * Moves what was stored without a key into the [part] of its owner's key.
 *
 * 1. [MARKER] is written first and deleted last. While it exists, only its key continues, so a crash loses nothing.
 *    It also keeps the [KeylessVerdict], which the move itself would change.
 * 2. Each item is copied before it is deleted, and no copy replaces an item of the key.
 * 3. The store is not used until the move has ended, because a copy must not be sent while its original exists.
 */
internal class KeylessMove(private val part: StorePart, private val settings: Settings) {
    private val platform = settings.platform
    private val login = settings.login
    private val keyless = StorePart(part.store, null)
    private val reader = OutboxReader(platform.monotonic)
    private val failingSince = HashMap<String, TimeMark>()
    private var waiting: Identity? = null // The keyless part has this owner, and nothing has shown yet who that is.
    private var due: Identity? = null // This user has been shown to be that owner.
    private var wasInUse: Boolean? = null // The key's part may have sent publishes before this client opened it.

    /** Moves what belongs to [user]. Returns false if the client has no key, and the keyless part is a user's. */
    suspend fun open(user: Identity, isConfirmed: Boolean): Boolean = withContext(platform.blocking) {
        if (part.key == null) return@withContext isUnowned()
        // Clients with different keys may share a store, and only one of them may take the items.
        waiting = if (items().isEmpty()) null else synchronized(KeylessMove::class) { move(user, isConfirmed) }
        true
    }

    /** Returns whether only a node can tell if the keyless part is this user's. */
    fun isUndecided(partOwner: Identity): Boolean =
        waiting?.let { belongsToKey(it, login.identity, login.isConfirmed, partOwner) == null } == true

    /** Deletes what a move to this key has left, for a logout. Returns whether unmoved items stay. It blocks. */
    fun discard(): Boolean {
        if (part.key == null) return false
        val names = items()
        if (MARKER !in names) return names.any { it != META }
        if (verdictIn(read(MARKER)) == null) return false
        // Waiting items go first and the marker last, so a crash revives no publish and leaves none to another key.
        val ordered = (names - MARKER).sortedBy { !it.startsWith(WAITING) } + MARKER
        for (name in ordered) retryOnce { keyless.delete(name) }
        return false
    }

    /** Returns whether the user has just been shown to be the owner. Then [finish] moves the items. */
    fun plan(partOwner: Identity): Boolean {
        if (belongsToKey(waiting ?: return false, login.identity, login.isConfirmed, partOwner) != true) return false
        waiting = null
        due = login.identity
        return true
    }

    suspend fun finish() {
        open(due ?: return, isConfirmed = true)
        due = null
    }

    private fun isUnowned(): Boolean {
        if (read(MARKER) != null) return false
        if (read(META)?.let { parseMeta(it) == null } == true) quarantine()
        return ownerOf(keyless)?.isBlank != false
    }

    /**
     * Frees a keyless part whose owner is corrupt. It deletes the lists, and renames the publishes to `unowned-*`,
     * where no client sends or shows them.
     */
    private fun quarantine() {
        items().filter { it.startsWith(LIST) }.forEach(keyless::delete)
        for (name in keyless.outboxItemNames()) {
            read(name)?.let { keyless.write("unowned-$name", it) }
            keyless.delete(name)
        }
        keyless.delete(META)
        settings.scope.launch { settings.report(TidewireException("storage", OWNER_LOST)) }
    }

    /** Returns the owner of the keyless part if a later token or answer could still start the move. */
    private fun move(user: Identity, isConfirmed: Boolean): Identity? {
        val marker = read(MARKER)
        val begun = verdictIn(marker)
        if (marker != null && begun == null) return null
        val owner = ownerOf(keyless) ?: return null
        val present = retryOnce { part.names() }.toSet()
        val partOwner = ownerOf(part) ?: Identity()
        // A part that has never reached a node has sent nothing, but only a cluster that names its users shows that.
        wasInUse = wasInUse ?: (present.isNotEmpty() && (partOwner.user != null || owner.user == null))
        val verdict = when {
            // A move that has begun has copied any owner before it deleted the original.
            owner.isEmpty && (begun == null || partOwner.isBlank) -> KeylessVerdict.Ownerless
            begun != null -> begun
            wasInUse == true -> KeylessVerdict.Outdated
            else -> KeylessVerdict.Send
        }
        if (marker == null) {
            // Items without an owner go only to a new key, because a client without a login may go on writing them.
            if (owner.isEmpty && META in present) return null
            if (!owner.isEmpty && belongsToKey(owner, user, isConfirmed, partOwner) != true) return owner
        }
        if (verdict != begun) put(keyless, MARKER, part.tag + verdict.suffix)
        if (partOwner.isBlank && !owner.isEmpty) put(part, META, owner.json.with("format" to FORMAT).toString())
        retryOnce { keyless.delete(META) }
        val names = items() - MARKER
        val expected = present + names.map(::copyOf)
        // The lists go last, because they are dropped if the store is full.
        val left = names.sortedBy { it.startsWith(LIST) }.filterNot { moveItem(it, verdict, present, expected) }
        if (left.isEmpty()) retryOnce { keyless.delete(MARKER) }
        return null
    }

    /** Returns null if the marker is missing or another key's. */
    private fun verdictIn(marker: String?): KeylessVerdict? =
        KeylessVerdict.entries.find { marker == part.tag + it.suffix }

    /**
     * Returns null until the key or a node has shown the answer. A token can only rule the user out, because an app may
     * still have the previous user's token when it already has the next one's key.
     */
    private fun belongsToKey(owner: Identity, user: Identity, isConfirmed: Boolean, partOwner: Identity): Boolean? {
        if (!owner.matches(user) || !owner.matches(partOwner)) return false
        val id = owner.user ?: owner.sub
        if (part.key == id) return true
        if (!isConfirmed) return null
        if (user.user != null && (owner.user != null || user.user == id)) return true
        val names = owner.kept.ifEmpty { user.kept }.ifEmpty { owner.digests.keys.filter { owner.user == null } }
        return names.isNotEmpty() && names.all { owner.digests[it] == user.digests[it] }
    }

    private fun copyOf(name: String): String =
        if (OUTBOX_PREFIXES.any(name::startsWith)) name.replaceFirst("-", "-$MOVED") else name

    /**
     * Returns false if the item is damaged. It then stays with the marker, and the next client tries again. [present]
     * has the names in the key's part before the move, and [expected] also those of all copies.
     */
    private fun moveItem(name: String, verdict: KeylessVerdict, present: Set<String>, expected: Set<String>): Boolean {
        val copy = copyOf(name)
        val text = runCatching { read(name) }.getOrElse {
            if (failingSince.getOrPut(name, platform.monotonic::markNow).elapsedNow() < 5.seconds) throw it
            return false
        }
        val refusal = text?.takeIf { name.startsWith(WAITING) }?.let(verdict::refusalOf)
        if (refusal != null) {
            val id = copy.removePrefix(WAITING)
            // A refusal or a sent request wins over the waiting item that a crash has left beside it.
            if (REFUSED + id !in expected && SENT + id !in expected) put(part, REFUSED + id, refusal)
        } else if (text != null && copy !in present) {
            put(part, copy, text)
        }
        retryOnce { keyless.delete(name) }
        return true
    }

    /** A full store gets room from the old lists, because those can be downloaded again. */
    private fun put(target: Store, name: String, text: String) {
        if (runCatching { retryOnce { target.write(name, text) } }.isSuccess) return
        items().filter { it.startsWith(LIST) }.forEach(keyless::delete)
        if (!name.startsWith(LIST)) target.write(name, text)
    }

    /**
     * Returns null if the owner is corrupt or of a newer format. Releases up to 0.11.0 also named the owner in each
     * publish, which counts if the store was wiped just before that was written.
     */
    private fun ownerOf(store: Store): Identity? {
        val text = retryOnce { store.read(META) }
        if (text != null) return parseMeta(text)?.takeIf { (it.number("format") ?: 0) <= FORMAT }?.let(::Identity)
        val authors = reader.read(store) { true }.values.mapNotNull { OutboxEntry.parse(it.orEmpty())?.author }
        return authors.find { !it.isBlank } ?: Identity()
    }

    private fun read(name: String): String? = retryOnce { keyless.read(name) }

    private fun items(): List<String> = retryOnce { keyless.names() }.sorted().filter { name ->
        (OUTBOX_PREFIXES + listOf(LIST, "unowned-", META, MARKER)).any(name::startsWith)
    }

    private val Identity.isEmpty: Boolean get() = user == null && digests.isEmpty()
}
