package example.orders

import java.net.InetAddress
import java.net.ServerSocket
import java.net.Socket
import java.util.concurrent.CopyOnWriteArrayList
import kotlin.concurrent.thread

/** Plays the phone's network between the app and the server at [address], which is `host:port`. */
class Proxy(private val address: String) : AutoCloseable {
    private class Pipe(val app: Socket) {
        @Volatile
        var isDead = false
    }

    private val server = ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"))
    private val pipes = CopyOnWriteArrayList<Pipe>()

    val port: Int = server.localPort

    /** So many connections have got through. */
    val dials: Int get() = pipes.size

    val open: Int get() = pipes.count { !it.app.isClosed }

    @Volatile
    var isOn = true
        set(on) {
            field = on
            if (!on) pipes.forEach { it.app.close() }
        }

    init {
        thread(isDaemon = true) {
            while (true) connect(runCatching { server.accept() }.getOrNull() ?: break)
        }
    }

    /** Lets the open connections lose all that is sent, as on a network that the phone has left. */
    fun stall() = pipes.forEach { it.isDead = true }

    private fun connect(app: Socket) {
        if (!isOn) return app.close()
        val pipe = Pipe(app).also(pipes::add)
        val far = Socket(address.substringBefore(':'), address.substringAfter(':').toInt())
        for ((from, to) in listOf(app to far, far to app)) {
            thread(isDaemon = true) { runCatching { from.use { to.use { copy(pipe, from, to) } } } }
        }
    }

    private fun copy(pipe: Pipe, from: Socket, to: Socket) {
        val buffer = ByteArray(8192)
        while (true) {
            val size = from.getInputStream().read(buffer)
            if (size < 0) return
            if (!pipe.isDead) to.getOutputStream().write(buffer, 0, size)
        }
    }

    override fun close() {
        isOn = false
        server.close()
    }
}
