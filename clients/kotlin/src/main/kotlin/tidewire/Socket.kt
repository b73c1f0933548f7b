package tidewire

import kotlinx.coroutines.channels.Channel
import kotlinx.coroutines.channels.trySendBlocking
import kotlinx.coroutines.suspendCancellableCoroutine
import okhttp3.Call
import okhttp3.Callback
import okhttp3.Headers
import okhttp3.HttpUrl
import okhttp3.Request
import okhttp3.Response
import okhttp3.WebSocket
import okhttp3.WebSocketListener
import java.io.IOException

/** A WebSocket whose frames are taken by a coroutine. While too many wait, OkHttp's thread stops reading. */
internal class Socket(http: WebSocket.Factory, url: HttpUrl) : WebSocketListener() {
    /** Closed with the connection. */
    val frames = Channel<String>(64)

    @Volatile
    var closeCode: Int? = null
        private set

    private val socket =
        http.newWebSocket(Request.Builder().url(url).header("Sec-WebSocket-Protocol", "tidewire.v1.json").build(), this)

    fun send(frame: String) {
        socket.send(frame) // a failure ends the frames
    }

    fun close() {
        frames.cancel()
        socket.cancel() // a close frame would hold a thread for a minute if the network is gone
    }

    override fun onMessage(webSocket: WebSocket, text: String) {
        frames.trySendBlocking(text)
    }

    override fun onClosing(webSocket: WebSocket, code: Int, reason: String) {
        closeCode = code
        frames.close()
    }

    override fun onFailure(webSocket: WebSocket, t: Throwable, response: Response?) {
        frames.close(response?.let(::refusal) ?: t)
    }

    /** Returns why a handshake was refused. A proxy's answer has only its status. */
    private fun refusal(response: Response): TidewireException? {
        val code = when (response.code) {
            401 -> "unauthenticated"
            403 -> "forbidden"
            429 -> "limit"
            503 -> "unavailable"
            else -> return null
        }
        val body = runCatching { parseOp(response.peekBody(4096).string()) }.getOrNull()
        val message = body?.text("message") ?: "the connection was refused with status ${response.code}"
        return TidewireException(body?.text("code") ?: code, message)
    }
}

internal class HttpAnswer(val status: Int, val headers: Headers, val body: String)

/** Throws only if there is no whole answer. */
internal suspend fun Call.await(): HttpAnswer = suspendCancellableCoroutine { waiting ->
    waiting.invokeOnCancellation { cancel() }
    enqueue(
        object : Callback {
            override fun onFailure(call: Call, e: IOException) = waiting.resumeWith(Result.failure(e))

            override fun onResponse(call: Call, response: Response) = waiting.resumeWith(
                runCatching { response.use { HttpAnswer(it.code, it.headers, it.body?.string().orEmpty()) } },
            )
        },
    )
}
