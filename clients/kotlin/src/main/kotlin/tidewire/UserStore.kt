package tidewire

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.async
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeoutOrNull

/** The item with this name holds the store's format and its owner. */
internal const val META = "meta"
internal const val FORMAT = 2

internal fun lockedError(): TidewireException = TidewireException(
    "other_user",
    "the token names another user: make a client for each user, with the user's id as storeKey",
)

/** Returns null if the text is corrupt. It then counts as missing, because the key still says whose store this is. */
internal fun parseMeta(text: String): Op? = runCatching { parseOp(text) }.getOrNull()?.takeIf { "format" in it }

/**
 * Serializes all access to one [StorePart], and keeps other users out of it.
 *
 * 1. Jobs run in the order in which they were queued, even if nobody awaits them. Without a store their result is null.
 * 2. A job runs only after [META] has been read. It fails if the store is locked, which means that the current user is
 *    not the owner, or if the user has changed since the job was queued. The outbox's jobs go on while [awaitsNode].
 * 3. A write job runs only after [META] names the owner.
 *
 * @param changed is called when the user seems to have changed, or the store was hidden or shown.
 * @param lockChanged is called when the store was locked or unlocked, or the publishes are no longer the user's.
 * @param reload is called when older items are about to move into the store, or the client has stopped using it.
 * @param onPossibleLoss is called when the store may have been wiped.
 */
internal class UserStore(
    private val part: StorePart?,
    private val settings: Settings,
    private val changed: (mustReconnect: Boolean) -> Unit,
    private val lockChanged: () -> Unit,
    private val reload: () -> Unit,
    private val onPossibleLoss: () -> Unit,
) {
    private val listCache = part?.let { ListCache(it, settings.platform::now) }
    private val mutex = Mutex() // The mutex is fair, so jobs keep their order.
    private val move = part?.let { KeylessMove(it, settings) }
    private val firstToken by lazy { settings.login.askEarly() }
    private var userGeneration = 0 // This counter rises with each call of `changed`.
    private var storedOwner: Identity? = null // META names this owner.

    var exists: Boolean = part != null
        private set

    /** The owner is the user whom the store names, or else the first one seen. Without a store a node changes it. */
    var owner: Identity = Identity()
        private set

    /** The owner has been read from the store. */
    var isRead: Boolean = false
        private set

    var isLocked: Boolean = false
        private set

    /** The token has stopped matching the owner, and no node has answered since. No connection is ready meanwhile. */
    var awaitsNode: Boolean = false
        private set

    val isHidden: Boolean get() = isLocked || awaitsNode

    /** Only a node can tell whether the data that was stored without a key is this user's. */
    val awaitsMove: Boolean get() = move?.isUndecided(owner) == true

    /** This counter rises with each call of [lockChanged]. */
    var lockGeneration: Int = 0
        private set

    /** [META] must be written, because it lacks something that is known about the owner. */
    val isUnclaimed: Boolean get() = exists && storedOwner != owner

    /** Compares the owner with the current user, and hides, locks or unlocks the store. */
    fun checkOwner(isOtherUser: Boolean, isFinal: Boolean) {
        val identity = settings.login.identity
        val isOwner = owner.matches(identity)
        val (wasLocked, wasAwaiting) = isLocked to awaitsNode
        // A client that has had only one token has nothing of the owner's to hold back.
        val hasServedOwner = !wasLocked && (isRead || !exists) && !settings.login.isSteady
        awaitsNode = !isOwner && !isFinal && hasServedOwner
        isLocked = isRead && !isOwner && !awaitsNode
        val isNewOwner = !exists && !isOwner && !awaitsNode
        if (isNewOwner) owner = identity
        if (isOwner && !exists) owner = owner.followedBy(identity)
        // Once a node has named the owner, only an identity that a node has confirmed may update it.
        if (isOwner && (owner.user == null || identity.user != null)) owner += identity
        val isLockChanged = isLocked != wasLocked || isNewOwner || (isOtherUser && exists && !isRead)
        if (isLockChanged) lockGeneration++
        if (isOtherUser || isNewOwner || isHidden != (wasLocked || wasAwaiting)) {
            userGeneration++
            changed(isOtherUser || !wasAwaiting)
        }
        if (isLockChanged) lockChanged()
        if (isRead && !isHidden && move?.plan(owner) == true) reload()
    }

    /** Stops using a store without a key, because somebody has logged in, and its items may be anybody's. */
    fun leaveIfKeyless() {
        if (!exists || part?.key != null) return
        exists = false
        settings.report(TidewireException("storage", NEEDS_KEY))
        reload()
    }

    fun <T> read(forLists: Boolean = false, job: ListCache.() -> T): Deferred<Result<T?>> = enqueue(forLists, job = job)

    fun <T> write(forLists: Boolean = false, job: ListCache.() -> T): Deferred<Result<T?>> =
        enqueue(forLists, isWrite = true, job = job)

    /** Runs a job even if the store is locked. It serves only to delete what this client should not have written. */
    fun despiteLock(job: Store.() -> Unit): Deferred<Result<Unit?>> = enqueue(isForced = true) { store.job() }

    /**
     * Deletes all items. The order ensures that, if the process is killed midway, no publish is left without its owner
     * and no refused publish is sent again. The result says whether items without a key stay.
     */
    fun erase(): Deferred<Result<Boolean?>> = enqueue(forLists = true) {
        val names = store.names() - META
        (OUTBOX_PREFIXES.flatMap { prefix -> names.filter { it.startsWith(prefix) } } union names)
            .forEach(store::delete)
        store.delete(META)
        move?.discard()
    }

    /** Returns when all earlier jobs have finished. */
    suspend fun awaitIdle(): Unit = mutex.withLock {}

    private fun <T> enqueue(
        forLists: Boolean = false,
        isWrite: Boolean = false,
        isForced: Boolean = false,
        job: ListCache.() -> T,
    ): Deferred<Result<T?>> = settings.scope.async(start = CoroutineStart.UNDISPATCHED) {
        if (listCache == null) return@async Result.success(null)
        val (user, lock) = userGeneration to lockGeneration
        fun isDenied() = if (forLists) isHidden || userGeneration != user else isLocked || lockGeneration != lock
        mutex.withLock {
            runCatching {
                if (exists && !isRead) open(listCache.store)
                move?.finish()
                if (!exists && !isForced) return@runCatching null
                if (isWrite && !isDenied()) claim(listCache)
                if (isDenied() && !isForced) throw lockedError()
                blocking { listCache.job() }
            }.onFailure { if (!isDenied()) settings.report(it.withCode("storage")) }
        }
    }

    private suspend fun open(store: Store) {
        withTimeoutOrNull(FIRST_TOKEN_WAIT_MS) { firstToken?.join() }
        if (move?.open(settings.login.identity, settings.login.isConfirmed) == false) return leaveIfKeyless()
        val meta = blocking { retryOnce { store.read(META) } }?.let(::parseMeta)
        check((meta?.number("format") ?: 0) <= FORMAT) { "the store has a newer format: update the app" }
        storedOwner = meta?.let(::Identity)
        owner = storedOwner?.takeUnless { it.isBlank || isReplaceable(it, store) } ?: owner
        settings.login.inheritClaim(owner)
        isRead = true
        checkOwner(isOtherUser = false, isFinal = true)
    }

    /**
     * Returns whether the part is empty apart from an owner whom neither the key nor a node has confirmed. The app may
     * have had the previous user's token for one start, which must not lock the key's user out for good.
     */
    private suspend fun isReplaceable(stored: Identity, store: Store): Boolean =
        stored.user == null && stored.sub != part?.key && blocking { retryOnce { store.names() } }.all { it == META }

    private suspend fun claim(listCache: ListCache) {
        if (blocking { retryOnce { listCache.store.read(META) } } == null) {
            storedOwner = null
            onPossibleLoss()
        }
        while (isUnclaimed && !isLocked) {
            val known = owner
            blocking { listCache.writeWithEviction(META, known.json.with("format" to FORMAT).toString()) }
            storedOwner = known
            onPossibleLoss() // A missing META reveals a wipe, but this write may have recreated it after one.
        }
    }

    private suspend fun <T> blocking(job: () -> T): T = withContext(settings.platform.blocking) { job() }

    private companion object {
        const val FIRST_TOKEN_WAIT_MS = 300L
    }
}

/** Retries a call once without a delay, because a store may reopen a lost database connection by itself. */
internal inline fun <T> retryOnce(call: () -> T): T = runCatching(call).getOrElse { call() }
