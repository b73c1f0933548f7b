package tidewire

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeoutOrNull

/** The entry that names a store's format and its owner. */
internal const val META = "meta"
internal const val FORMAT = 2

internal fun lockedError(): TidewireException = TidewireException(
    "other_user",
    "the store belongs to another user than the token: close the client, and give each user a store of their own",
)

/**
 * The only way to the store, which belongs to one user.
 *
 * 1. Jobs run in their order, also if nobody waits for them. Without a store their result is null.
 * 2. No job runs before [META] was read, while another user is logged in, or if the user has changed meanwhile.
 * 3. No job writes before [META] names the owner.
 *
 * @param changed is called when the user has changed or the lock has flipped.
 * @param vanished is called when the store may have lost its entries.
 */
internal class UserStore(
    store: Store?,
    private val settings: Settings,
    private val changed: () -> Unit,
    private val onPossibleLoss: () -> Unit,
) {
    private val listCache = store?.let(::ListCache)
    private val mutex = Mutex() // it is fair
    private val reader = OutboxReader()
    private var firstToken: Job? = null
    private var storedOwner: Identity? = null // by META

    val exists: Boolean = store != null

    /** The first user who was seen, unless the store names one. */
    var owner: Identity = Identity()
        private set

    /** It is known whom the store names. */
    var isRead: Boolean = false
        private set

    var isLocked: Boolean = false
        private set

    /** Counts the calls of [changed]. */
    var userGeneration: Int = 0
        private set

    /** The store does not say yet all that is known of its owner. */
    val isUnclaimed: Boolean get() = exists && storedOwner != owner

    /** Compares the owner with the user who is logged in. */
    fun checkOwner(isOtherUser: Boolean) {
        val identity = settings.login.identity
        val isOwner = owner.matches(identity)
        // What a node has said of the owner is only added to with a node's word.
        if (isOwner && (owner.user == null || identity.user != null)) owner += identity
        val wasLocked = isLocked
        isLocked = isRead && !isOwner
        if (!isOtherUser && isLocked == wasLocked) return
        userGeneration++
        changed()
    }

    fun <T> read(job: ListCache.() -> T): Deferred<Result<T?>> = enqueue { listCache, check ->
        check()
        blocking { listCache.job() }
    }

    fun <T> write(job: ListCache.() -> T): Deferred<Result<T?>> = enqueue { listCache, check ->
        check()
        claim(listCache)
        check()
        blocking { listCache.job() }
    }

    /** The one exception to the lock: it takes out what this client should not have put in. */
    fun despiteLock(job: Store.() -> Unit): Deferred<Result<Unit?>> = enqueue { listCache, _ -> blocking { listCache.store.job() } }

    /** Deletes everything. A kill in between leaves no publish without its owner or its refusal. */
    fun erase(): Deferred<Result<Unit?>> = enqueue(isErasing = true) { listCache, check ->
        check()
        // The next client may have the store by now.
        val meta = blocking { retryOnce { listCache.store.read(META) } }?.let(::parseMeta)
        if (meta != null && !owner.matches(Identity(meta))) throw lockedError()
        blocking {
            val names = listCache.store.names() - META
            (OUTBOX_PREFIXES.flatMap { prefix -> names.filter { it.startsWith(prefix) } } union names)
                .forEach(listCache.store::delete)
            listCache.store.delete(META)
        }
    }

    /** Returns when all earlier jobs have. */
    suspend fun awaitIdle(): Unit = mutex.withLock {}

    private fun <T> enqueue(
        isErasing: Boolean = false,
        job: suspend (ListCache, check: () -> Unit) -> T,
    ): Deferred<Result<T?>> = settings.scope.async(start = CoroutineStart.UNDISPATCHED) {
        if (listCache == null) return@async Result.success(null)
        val queuedGeneration = userGeneration
        mutex.withLock {
            runCatching {
                if (!isRead) open(listCache.store, isErasing)
                job(listCache) { if (isLocked || userGeneration != queuedGeneration) throw lockedError() }
            }.onFailure { if (!isLocked && userGeneration == queuedGeneration) settings.report(it.withCode("storage")) }
        }
    }

    private suspend fun open(store: Store, isErasing: Boolean) {
        val asking = firstToken ?: settings.login.askEarly()
        firstToken = asking
        val text = blocking { retryOnce { store.read(META) } }
        val meta = text?.let(::parseMeta)
        if (text != null && meta == null && !isErasing) {
            blocking { store.quarantine() }
            settings.report(TidewireException("storage", OWNER_LOST))
        }
        check((meta?.number("format") ?: 0) <= FORMAT) { "the store has a newer format: update the app" }
        storedOwner = meta?.let(::Identity)
        val stored = storedOwner ?: blocking { store.findAuthor(reader) }
        withTimeoutOrNull(FIRST_TOKEN_WAIT_MS) { asking.join() }
        if (stored?.isKnown == true) owner = stored
        isRead = true
        checkOwner(isOtherUser = false)
    }

    private fun parseMeta(text: String): Op? = runCatching { parseOp(text) }.getOrNull()?.takeIf { "format" in it }

    private suspend fun claim(listCache: ListCache) {
        if (blocking { retryOnce { listCache.store.read(META) } } == null) {
            storedOwner = null
            onPossibleLoss()
        }
        while (isUnclaimed && !isLocked) {
            val known = owner
            blocking { listCache.writeWithEviction(META, known.json.with("format" to FORMAT).toString()) }
            storedOwner = known
            onPossibleLoss() // it may have just now, and the new entry would hide that
        }
    }

    private suspend fun <T> blocking(job: () -> T): T = withContext(Dispatchers.IO) { job() }

    private companion object {
        const val FIRST_TOKEN_WAIT_MS = 300L
        const val OWNER_LOST = "the store has lost its owner: its publishes stay unsent in unowned-*"
    }
}

/** Tries once more at once, because a store may open a lost database again by itself. */
internal inline fun <T> retryOnce(call: () -> T): T = runCatching(call).getOrElse { call() }
