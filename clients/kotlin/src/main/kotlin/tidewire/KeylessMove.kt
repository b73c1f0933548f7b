package tidewire

import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeMark

/** The id of a moved outbox entry begins with this, so that it sorts before the key's own entries and equals none. */
private const val MOVED = "000000000000-"

/** This item of the keyless part has the tag of the key to which that part is being moved. */
private const val MARKER = "moving"

private const val OWNER_LOST = "the store has lost its owner: its publishes stay unsent in unowned-*"

/**
 * Moves what was stored without a key into the [part] of its owner's key.
 *
 * 1. [MARKER] is written first and deleted last. While it exists, only its key continues, so a crash loses nothing.
 * 2. Each item is copied before it is deleted, and no copy replaces an item of the key.
 * 3. The store is not used until the move has ended, because a copy must not be sent while its original exists.
 */
internal class KeylessMove(private val part: StorePart, private val settings: Settings) {
    private val platform = settings.platform
    private val keyless = StorePart(part.store, null)
    private val reader = OutboxReader(platform.monotonic)
    private val failingSince = HashMap<String, TimeMark>()
    private var waiting: Identity? = null // The keyless part has this owner, and nothing has shown yet who that is.
    private var due: Identity? = null // This user has been shown to be that owner.

    /** Moves what belongs to [user]. Returns false if the client has no key, and the keyless part is a user's. */
    suspend fun open(user: Identity): Boolean = withContext(platform.blocking) {
        if (part.key == null) return@withContext isUnowned()
        // Clients with different keys may share a store, and only one of them may take the items.
        waiting = if (items().isEmpty()) null else synchronized(KeylessMove::class) { move(user) }
        true
    }

    /** Returns whether a token or a node has just shown [user] to be the owner. Then [finish] moves the items. */
    fun plan(user: Identity, partOwner: Identity): Boolean {
        if (!belongsToKey(waiting ?: return false, user, partOwner)) return false
        waiting = null
        due = user
        return true
    }

    suspend fun finish() {
        open(due ?: return)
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
    private fun move(user: Identity): Identity? {
        val marker = read(MARKER)
        if (marker != null && marker != part.tag) return null
        val owner = ownerOf(keyless) ?: return null
        val present = retryOnce { part.names() }.toSet()
        val partOwner = ownerOf(part) ?: Identity()
        if (marker == null) {
            // Items without an owner go only to a new key, because a client without a login may go on writing them.
            if (owner.isEmpty && META in present) return null
            if (!owner.isEmpty && !belongsToKey(owner, user, partOwner)) return owner
            put(keyless, MARKER, part.tag)
        }
        if (partOwner.isBlank && !owner.isEmpty) put(part, META, owner.json.with("format" to FORMAT).toString())
        retryOnce { keyless.delete(META) }
        // The lists go last, because they are dropped if the store is full.
        val left = (items() - MARKER).sortedBy { it.startsWith(LIST) }.filterNot { moveItem(it, present) }
        if (left.isEmpty()) retryOnce { keyless.delete(MARKER) }
        return null
    }

    /** It is not enough that nothing tells the users apart: the key, a node or the token must show the same one. */
    private fun belongsToKey(owner: Identity, user: Identity, partOwner: Identity): Boolean {
        if (!owner.matches(user) || !owner.matches(partOwner)) return false
        val id = owner.user ?: owner.sub
        if (part.key == id || (user.user != null && (owner.user != null || user.user == id))) return true
        val names = owner.kept.ifEmpty { user.kept }.ifEmpty { owner.digests.keys.filter { owner.user == null } }
        return names.isNotEmpty() && names.all { owner.digests[it] == user.digests[it] }
    }

    /** Returns false if the item is damaged. It then stays with the marker, and the next client tries again. */
    private fun moveItem(name: String, present: Set<String>): Boolean {
        val copy = if (OUTBOX_PREFIXES.any(name::startsWith)) name.replaceFirst("-", "-$MOVED") else name
        val text = runCatching { read(name) }.getOrElse {
            if (failingSince.getOrPut(name, platform.monotonic::markNow).elapsedNow() < 5.seconds) throw it
            return false
        }
        if (text != null && copy !in present) put(part, copy, text)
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
