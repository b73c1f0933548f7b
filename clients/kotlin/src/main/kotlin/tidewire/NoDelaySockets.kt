package tidewire

import java.net.InetAddress
import java.net.Socket
import javax.net.SocketFactory

/**
 * Creates sockets without Nagle's algorithm, which OkHttp leaves on. It would hold back a pong until the one before is
 * acknowledged, and the node sends the rest of a list only after that pong.
 */
internal object NoDelaySockets : SocketFactory() {
    override fun createSocket(): Socket = Socket().withoutDelay()

    override fun createSocket(host: String?, port: Int): Socket = Socket(host, port).withoutDelay()

    override fun createSocket(host: InetAddress?, port: Int): Socket = Socket(host, port).withoutDelay()

    override fun createSocket(host: String?, port: Int, localHost: InetAddress?, localPort: Int): Socket =
        Socket(host, port, localHost, localPort).withoutDelay()

    override fun createSocket(host: InetAddress?, port: Int, localHost: InetAddress?, localPort: Int): Socket =
        Socket(host, port, localHost, localPort).withoutDelay()

    private fun Socket.withoutDelay(): Socket = apply { tcpNoDelay = true }
}
