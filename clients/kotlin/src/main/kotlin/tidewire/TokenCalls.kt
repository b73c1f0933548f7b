package tidewire

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.cancelChildren
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeoutOrNull
import kotlin.time.Duration.Companion.seconds

/**
 * Calls the app's token function.
 *
 * 1. All who ask while a call runs share its answer.
 * 2. A call that takes a minute is cancelled, and fails.
 * 3. After [hurry], a second call runs beside a slow one, which may be showing a login. The first answer serves.
 * 4. An answer is dropped if a later call has ended before it, because it may be the previous user's.
 *
 * @param answered is called with each token before anybody gets it. Null means that nobody is logged in.
 */
internal class TokenCalls(
    private val function: suspend () -> String?,
    parent: CoroutineScope,
    private val platform: Platform,
    private val answered: (String?) -> Unit,
) {
    /** This is the [token] that the call with this [number] has returned. */
    class Answer(val number: Long, val token: String?)

    /** So many calls have begun, and the latest one has this number. */
    var count: Long = 0
        private set

    /** This is the answer of the latest call that has ended. It is null if that call has failed. */
    var newest: Answer? = null
        private set

    /** The function has given nothing but one token, so the client has had only one user. */
    var isSteady: Boolean = true
        private set

    private val scope = CoroutineScope(parent.coroutineContext + Job())
    private var awaited: CompletableDeferred<Result<String?>>? = null
    private var latestBegunAt = platform.monotonic.markNow()
    private var latestEnded = 0L // This is the highest number of a call that has ended.
    private var hurrying: Job? = null
    private val isRunning: Boolean get() = latestEnded < count

    /** Returns the next answer. A failure is a [TidewireException]. */
    fun ask(): Deferred<Result<String?>> = awaited ?: CompletableDeferred<Result<String?>>().also {
        awaited = it
        if (!isRunning) begin()
    }

    /** Begins another call as soon as the running one is five seconds old, because it may hang on a dead network. */
    fun hurry() {
        if (!isRunning || hurrying?.isActive == true) return
        hurrying = scope.launch {
            delay(SLOW - latestBegunAt.elapsedNow())
            begin()
        }
    }

    /** Cancels the running calls without waiting for them, and ignores what they return. */
    fun cancel() {
        scope.coroutineContext.cancelChildren()
        latestEnded = count
        awaited?.complete(Result.failure(TidewireException("closed", "the client is closed")))
        awaited = null
    }

    private fun begin() {
        val number = ++count
        latestBegunAt = platform.monotonic.markNow()
        // The function may block for ever, so it gets another thread and is no child of the coroutine that waits.
        val call = scope.async(platform.blocking) { runCatching { function()?.ifEmpty { null } } }
        scope.launch {
            val result = withTimeoutOrNull(TIMEOUT) { call.await() }
            call.cancel()
            ended(number, result ?: Result.failure(TidewireException("connection", TIMED_OUT)))
        }
    }

    private fun ended(number: Long, result: Result<String?>) {
        val token = result.getOrNull()
        if (token == null || token != (newest?.token ?: token)) isSteady = false
        if (number < latestEnded || (result.isFailure && number < count)) return
        latestEnded = number
        newest = if (result.isSuccess) Answer(number, token) else null
        if (!isRunning) hurrying?.cancel()
        val waiting = awaited
        awaited = null
        if (result.isSuccess) answered(token)
        waiting?.complete(result.recoverCatching { throw it.withCode("connection") })
    }

    private companion object {
        val SLOW = 5.seconds
        val TIMEOUT = 60.seconds
        const val TIMED_OUT = "the token function has not returned in a minute"
    }
}
