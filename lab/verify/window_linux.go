package verify

import (
	"net"

	"golang.org/x/sys/unix"
)

// raiseWindowClamp lets a connection advertise a receive window of this size again. Linux lowers that limit for a small
// buffer, and keeps it when the buffer grows, so the connection would stay at some 40 KB a second. If this fails, the
// last records only take longer.
func raiseWindowClamp(c net.Conn, bytes int) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, bytes) })
	}
}
