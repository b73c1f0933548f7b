package tidewire

import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.withContext
import okhttp3.Call
import okhttp3.Dispatcher
import okhttp3.OkHttpClient
import okhttp3.WebSocket
import java.util.concurrent.ExecutorService
import java.util.concurrent.Executors
import kotlin.random.Random
import kotlin.time.TimeSource

/** Supplies a client's threads, clocks, randomness and network, so that a model can run the client in virtual time. */
internal interface Platform {
    /** All state is confined to this dispatcher, which runs one thing at a time and in the order of the calls. */
    val confined: CoroutineDispatcher

    /** This dispatcher runs what may block: the store and the token function. */
    val blocking: CoroutineDispatcher

    /** This clock stands still while a phone sleeps. */
    val monotonic: TimeSource

    /** This source serves for jitter and for the choice of nodes, and never for ids. */
    val random: Random

    /** Returns the device's time in unix milliseconds. */
    fun now(): Long

    suspend fun sockets(): WebSocket.Factory

    suspend fun calls(): Call.Factory
}

/**
 * The platform of apps. If [http] is null, it uses one that all clients of the process share.
 *
 * It uses neither `Dispatchers.Default` nor `Dispatchers.IO`. Their scheduler can lose a wake-up while one of its
 * threads blocks, and that task then waits until the scheduler gets another. The client's later tasks and timeouts all
 * queue behind it in [confined], so in an idle app the client would stop without an error.
 */
internal class Jvm(private var http: OkHttpClient?) : Platform {
    override val confined: CoroutineDispatcher = threads.asCoroutineDispatcher().limitedParallelism(1)
    override val blocking: CoroutineDispatcher = threads.asCoroutineDispatcher().limitedParallelism(MAX_BLOCKING)
    override val monotonic: TimeSource = TimeSource.Monotonic
    override val random: Random = Random.Default

    override fun now(): Long = System.currentTimeMillis()

    override suspend fun sockets(): WebSocket.Factory = http()

    override suspend fun calls(): Call.Factory = http()

    // Building OkHttp loads the system's certificates, which must delay neither the main thread nor the stored lists.
    private suspend fun http(): OkHttpClient = http ?: withContext(blocking) { shared }.also { http = it }

    private companion object {
        // Each call of a token function that never returns keeps a thread, so their number needs a limit.
        const val MAX_BLOCKING = 64

        // These threads end when they are idle, and do not keep a JVM from ending.
        val threads: ExecutorService =
            Executors.newCachedThreadPool { Thread(it, "Tidewire").apply { isDaemon = true } }

        val shared: OkHttpClient by lazy {
            OkHttpClient.Builder().dispatcher(Dispatcher(threads)).socketFactory(NoDelaySockets).build()
        }
    }
}
