package tidewire

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job

/**
 * The app's token function, and whom its tokens name.
 *
 * @param learned is called before a token is used, and before a connection is. It gets the earlier user if the token
 *   seems to be another's, and whether that is final, because no node has anything to add.
 */
internal class Login(
    function: (suspend () -> String?)?,
    scope: CoroutineScope,
    private val platform: Platform,
    private val learned: (earlier: Identity?, isFinal: Boolean) -> Unit,
    private val onCookie: () -> Unit,
) {
    private val calls = function?.let { TokenCalls(it, scope, platform, ::answered) }

    val hasFunction: Boolean = function != null

    /** The last user who was named. A missing token does not change it. */
    var identity: Identity = Identity()
        private set

    /** The same as [identity], but unknown while nobody is logged in. */
    var present: Identity = Identity()
        private set

    /** The last token that a node has accepted. */
    var confirmed: String? = null
        private set

    /** A node has accepted a token of the user in [identity]. */
    var isConfirmed: Boolean = false
        private set

    /** The function has given nothing but one token, so the client has had only one user. */
    val isSteady: Boolean get() = calls?.isSteady != false

    /** So many calls of the function have begun. What is refused notes this, to tell later which tokens are newer. */
    val callCount: Long get() = calls?.count ?: 0

    private var early: Deferred<Result<String?>>? = null
    private var earlyAt = 0L
    private var isNodeSilent = false // The last node has accepted a token without naming a user, so tokens decide.

    /** Asks before there is a connection. One that starts soon gets the same answer. */
    fun askEarly(): Job? {
        earlyAt = platform.now()
        early = calls?.ask()
        return early
    }

    /** Keeps a call that hangs from holding up the next connection. */
    fun hurry() {
        calls?.hurry()
    }

    fun cancel() {
        early = null
        calls?.cancel()
    }

    /** Returns the newest token, if its call began after [callCount] was [count]. */
    fun tokenAfter(count: Long?): String? = calls?.newest?.takeIf { count != null && it.number > count }?.token

    /**
     * Returns a fresh token, or null if nobody is logged in. Throws a [TidewireException] if the function fails.
     *
     * @param refusedAt is the [callCount] at a refusal. Any token that is newer than that refusal saves the call.
     */
    suspend fun token(refusedAt: Long? = null): String? {
        val answer = early?.takeIf { it.isCompleted && platform.now() - earlyAt <= EARLY_LIFE_MS }
        early = null
        // Somebody may have logged in since an answer without a token.
        return answer?.await()?.getOrNull() ?: tokenAfter(refusedAt) ?: calls?.ask()?.await()?.getOrThrow()
    }

    /** A node has accepted [token] with this [answer]. */
    fun confirm(token: String, answer: Op) {
        confirmed = token
        isNodeSilent = answer.text("user") == null
        val isLoggedOut = answer.text("user") == "" && (identity.user ?: identity.sub) != null
        learn(identityOf(token, answer), isNobody = isLoggedOut, isFinal = true, isFromNode = true)
    }

    /** A node has accepted a connection without a token, but may have named a user by a cookie. */
    fun confirmNobody(hasCookie: Boolean) {
        if (hasCookie) onCookie()
        learned(null, true)
    }

    /** Keeps the claim that a node has named for [other], because it also tells the next users apart. */
    fun inheritClaim(other: Identity) {
        identity = identity.copy(claim = identity.claim ?: other.claim)
    }

    private fun answered(token: String?) {
        if (early?.isCompleted == true) early = null // That answer is older, and may be the previous user's.
        learn(identityOf(token), isNobody = token == null, isFinal = isNodeSilent)
    }

    private fun learn(named: Identity, isNobody: Boolean, isFinal: Boolean, isFromNode: Boolean = false) {
        val earlier = identity.takeUnless { it.matches(named) }
        isConfirmed = isFromNode || (isConfirmed && earlier == null)
        identity = if (earlier == null) identity.followedBy(named) else named
        if (earlier != null) inheritClaim(earlier)
        present = if (isNobody) Identity() else identity
        learned(earlier, isFinal)
    }

    private companion object {
        const val EARLY_LIFE_MS = 20_000L
    }
}
