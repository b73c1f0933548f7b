package tidewire

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.yield

/**
 * Publishes, from the call until they are written or the app has taken them back.
 *
 * 1. A publish is pending only when it is stored, and none is stored before the earlier ones are loaded.
 * 2. A refused one stays pending, and holds up its subject, until the store would not send it again.
 * 3. Whatever touches the store runs [inTurn]. What has failed there is made up for by [mend].
 * 4. A request that may have been written waits for its reply. Its subject goes on when the store knows that.
 */
internal class Outbox(links: Links, private val shelf: Shelf) {
    val pending = MutableStateFlow(emptyList<Pending>())
    val refused = MutableStateFlow(emptyList<Refused>())
    val replies = Replies(links, shelf, this)

    private val settings = links.settings
    private val bag = Mailbag(shelf, settings.report)
    private val sender = Sender(links, shelf, bag, this)
    private val turn = Mutex() // it is fair
    private val arriving = ArrayList<Letter>() // not stored yet
    private val letters = ArrayList<Letter>()
    private val returned = ArrayList<Letter>()
    private val strays = ArrayList<Letter>() // stored while a stranger was taken for the owner
    private val backoff = Backoff(250)
    private var timer: Job? = null
    private var isMendDue = false
    private var isLoaded = false
    private var isPaused = false
    private var wasResumed = false
    private var isClosed = false

    /** The app may hear of the letters. */
    val isOpen: Boolean get() = !shelf.isLocked && !isClosed

    val shown: List<Letter> get() = if (isOpen) letters else emptyList()

    /** The letters that may be sent, or hold up those behind them. */
    val due: List<Letter> get() = shown.filter { !it.isHeld && !it.isMoved }

    /** Runs [job] after the earlier ones, and to its end whatever happens to the caller. */
    fun <T> inTurn(job: suspend () -> T): Deferred<T> =
        settings.scope.async(start = CoroutineStart.UNDISPATCHED) { turn.withLock { job() } }

    fun add(op: Op, expiresAt: Long?, reply: String? = null, replyMs: Long? = null): Letter {
        val letter = Letter(op, expiresAt, settings.login.present, reply, replyMs)
        shown.filter(replies::isUnheard).forEach(::discard) // an app that never listens must not fill its outbox
        val all = letters + arriving
        if (isClosed) throw letter.error("closed", "the client is closed")
        if (shelf.isLocked) throw letter.error("other_user", lockedError().message)
        if (isTooMuch(all + letter)) throw letter.error("queue_full", "${all.size} publishes wait: try later")
        letter.isHeld = isPaused
        letter.isOwn = true
        letter.hasCaller = true
        arriving += letter
        val era = shelf.era
        inTurn {
            val failure = runCatching { admit(letter, era) }.exceptionOrNull()?.withCode("storage")
            if (failure != null) letter.done.completeExceptionally(letter.error(failure.code, failure.message, failure))
            arriving -= letter
            changed()
        }
        return letter
    }

    private suspend fun admit(letter: Letter, era: Int) {
        load().getOrThrow()
        if (era != shelf.era) throw if (shelf.isLocked) lockedError() else TidewireException("other_user", OTHER_USER)
        if (shelf.exists) letter.author = shelf.owner
        returned.forEach(letter::inheritAttempts)
        bag.add(letter).getOrThrow()
        letters += letter
        if (era != shelf.era) return userChanged()
        dropRepublished()
        restore()
    }

    private suspend fun load(): Result<Unit> = if (isLoaded) {
        Result.success(Unit)
    } else {
        bag.load().map { all ->
            all.filterTo(letters) { it.refusal == null }
            all.filterTo(returned) { it.refusal != null }
            isLoaded = true
            dropRepublished()
        }
    }

    private fun dropRepublished() {
        if (returned.isEmpty()) return
        val newest = (letters + returned).sortedBy { it.id }.associateBy { it.pending.mid }
        returned.filter { newest[it.pending.mid] != it }.forEach(::discard)
    }

    private fun discard(letter: Letter) {
        letters -= letter
        returned -= letter
        bag.discard(letter)
    }

    fun acked(letter: Letter, acked: Acked) {
        if (letter.reply == null) discard(letter) else letter.awaitReply()
        changed()
        if (letter.reply == null) letter.done.complete(acked)
    }

    /** The app has got the reply to a request. */
    fun finish(request: Letter) {
        if (isClosed || request !in letters) return
        discard(request)
        changed()
    }

    fun refuse(letter: Letter, code: String, message: String) {
        letter.refuse(code, message)
        mendSoon()
    }

    suspend fun withdraw(mid: String): Boolean = inTurn {
        if (isClosed || load().isFailure || shelf.isLocked) return@inTurn false
        val found = letters.filter { it.pending.mid == mid }
        val isUnwritten = found.isNotEmpty() && found.all { !it.mayBeWritten && it.refusal == null }
        val isGone = isUnwritten && found.all { bag.delete(it).isSuccess }
        for (letter in found) {
            if (isUnwritten) letter.isStored = false
            if (!isGone) continue
            letters -= letter
            letter.done.completeExceptionally(letter.error("aborted", "the publish was withdrawn"))
        }
        restore()
        changed()
        isGone
    }.await()

    suspend fun dismiss(mid: String): Unit = inTurn {
        if (isClosed || load().isFailure || shelf.isLocked) return@inTurn
        returned.filter { it.pending.mid == mid }.forEach(::discard)
        bag.tidy()
        changed()
    }.await()

    /** Holds back later publishes. Returns whether there may be earlier ones to [drain]. */
    fun pause(): Boolean {
        releaseHeld(isPaused = true)
        return due.isNotEmpty() || arriving.isNotEmpty() || (wasResumed && !isLoaded)
    }

    suspend fun drain() {
        inTurn {}.await()
        pending.first { due.isEmpty() }
    }

    fun resume() {
        wasResumed = true
        releaseHeld(isPaused = false)
    }

    private fun releaseHeld(isPaused: Boolean) {
        this.isPaused = isPaused
        for (letter in letters + arriving) letter.isHeld = false
        changed()
    }

    /** More is known of the user who is logged in. */
    fun learned() {
        if (shelf.isUnclaimed) mendSoon()
        if (!shelf.exists) (letters + arriving).forEach { it.author += settings.login.present }
    }

    /** Stored letters are kept for their owner's return, but their callers wait no longer. */
    fun userChanged() {
        if (shelf.isLocked && settings.login.isSteady) {
            letters.filterTo(strays) { it.isOwn && !it.mayBeWritten && it.refusal == null }
            letters.removeAll(strays.toSet())
        }
        letters.forEach { release(it, "other_user", OTHER_USER) }
        for (letter in letters) letter.isTold = false
        if (!shelf.exists) letters.clear()
        replies.userChanged()
        changed()
    }

    fun vanished() {
        val lost = (letters + returned).filter { it.isStored }
        for (letter in lost) letter.isStored = false
        if (lost.isNotEmpty()) mendSoon()
    }

    /** Makes sure that the store has all letters, because the process may end soon. */
    suspend fun secure(): Unit = inTurn { if (!isClosed) checkAndMend() }.await()

    suspend fun close(isLogout: Boolean) {
        val wasClosed = isClosed
        shown.filter { it.isHandedOver }.forEach(::discard) // or the next client would tell their replies again
        isClosed = true
        timer?.cancel()
        replies.close()
        inTurn {
            if (!wasClosed && !isLogout) checkAndMend() else retract()
            val failure = if (isLogout) shelf.erase().await().exceptionOrNull() else null
            for (letter in letters) {
                if (isLogout && failure == null) {
                    letter.isStored = false
                    letter.mayBeStored = false
                }
                val error = release(letter, "closed", "the client was closed before the answer")
                if (shelf.exists && !shelf.isLocked && !letter.isStored && !isLogout) settings.report(error)
            }
            if (isLogout) {
                letters.clear()
                returned.clear()
                show()
            }
            if (failure != null) throw failure.withCode("storage")
        }.await()
    }

    /** Ends the wait of a letter's caller, with [code] if it is neither stored nor may have been written. */
    private fun release(letter: Letter, code: String, message: String): TidewireException {
        val error = when {
            shelf.exists && letter.isStored -> letter.error("stored", message)
            !letter.mayBeWritten && !letter.mayBeStored -> letter.error(letter.refusal?.code ?: code, message)
            else -> letter.error("uncertain", message)
        }
        letter.hasCaller = false
        letter.done.completeExceptionally(error)
        return error
    }

    private fun changed() {
        show()
        mendSoon()
    }

    fun show() {
        pending.value = if (shelf.isLocked) emptyList() else letters.map { it.pending }
        refused.value = if (shelf.isLocked) emptyList() else returned.mapNotNull { it.refusal }
        replies.review()
        sender.wake()
    }

    fun mendSoon() {
        if (isMendDue) return
        isMendDue = true
        inTurn {
            yield() // the caller may be in the middle of a change
            isMendDue = false
            if (!isClosed) mend()
        }
    }

    private suspend fun checkAndMend() {
        if (letters.isNotEmpty() || returned.isNotEmpty()) shelf.write {}.await()
        mend()
    }

    /** Brings the store in line with the letters, and plans the next time. */
    private suspend fun mend() {
        timer?.cancel()
        retract()
        if (shelf.isLocked && strays.isEmpty()) return
        if (!shelf.isLocked && load().isSuccess) {
            bag.tidy()
            if (shelf.isUnclaimed) shelf.write {}.await()
            for (letter in expiring()) if (letter.isExpired) letter.refuse("expired", "the publish has expired")
            for (letter in letters.filter { it.refusal != null }) {
                if (bag.save(letter).isFailure) break
                handBack(letter)
            }
            restore()
            bag.tidy()
            show()
        } else if (shelf.isUnclaimed) {
            shelf.write {}.await() // by its owner's entry the next load sees whether the store works
        }
        plan()
    }

    /** Hands a stranger's publishes back, because they would be written as the owner's. */
    private suspend fun retract() {
        for (letter in strays.toList()) {
            if (bag.retract(letter)) strays -= letter
            val error = letter.error(if (letter in strays) "uncertain" else "other_user", lockedError().message)
            if (letter.done.completeExceptionally(error)) settings.report(error)
        }
    }

    private fun plan() {
        val areStored = letters.all { it.isStored && it.refusal == null && !it.mustMove } &&
            returned.all { it.isStored }
        val isMended = isLoaded && areStored && bag.isTidy && !shelf.isUnclaimed && strays.isEmpty()
        if (isMended) backoff.reset()
        val expiryMs = expiring().mapNotNull { it.expiresAt }.minOrNull()?.minus(System.currentTimeMillis())
        val waitMs = listOfNotNull(expiryMs, if (isMended) null else backoff.nextMs()).minOrNull()
        if (waitMs == null || isClosed) return
        timer = settings.scope.launch {
            delay(minOf(waitMs, 30_000)) // timers stand still while the device sleeps
            mendSoon()
        }
    }

    private fun expiring(): List<Letter> =
        letters.filter { !shelf.isLocked && it.refusal == null && !it.isSent && it.until == null }

    /** Writes again what the store has lost, or has in an older form. */
    private suspend fun restore() {
        for (letter in (letters + returned).filter { !it.isStored || it.isOutdated || it.mustMove }) {
            if (bag.save(letter).isFailure) return
        }
    }

    private fun handBack(letter: Letter) {
        val refusal = checkNotNull(letter.refusal)
        letters -= letter
        if (shelf.exists) returned += letter
        while (!shelf.isLocked && isTooMuch(returned)) {
            settings.report(returned[0].error("queue_full", "too many refused publishes are kept: call dismiss"))
            discard(returned[0])
        }
        returned.sortBy { it.id }
        show()
        val error = letter.error(refusal.code, refusal.message)
        letter.done.completeExceptionally(error)
        if (shelf.isLocked) return
        settings.report(error)
        if (letter.reply != null && !letter.hasCaller) replies.tell(letter, null, error)
    }

    private fun isTooMuch(all: List<Letter>): Boolean = all.size > MAX_COUNT || all.sumOf { it.size } > MAX_BYTES

    private companion object {
        const val MAX_COUNT = 1000
        const val MAX_BYTES = 8 shl 20 // OkHttp closes a WebSocket for which 16 MiB wait
        const val OTHER_USER = "another user has logged in before the answer"
    }
}
