package socket

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// LimitUnsent makes a socket take no more while so many bytes wait in the kernel
// (TCP_NOTSENT_LOWAT). Bytes that were sent but not acknowledged do not count, so a fast client
// with a long delay stays fast. Without it the kernel lets a send buffer grow to 4 MB, and fills
// one for each client that reads nothing. None of our limits includes that memory, but the
// container's does.
func LimitUnsent(conn net.Conn, bytes int) { set(conn, unix.TCP_NOTSENT_LOWAT, bytes) }

// SetUserTimeout makes the kernel end a connection on which the client acknowledges nothing for
// this long (TCP_USER_TIMEOUT). An event stream has no pongs: without the timeout, the connection
// of an unplugged client would stay until the kernel stops retransmitting, after a quarter of an
// hour.
func SetUserTimeout(conn net.Conn, d time.Duration) {
	set(conn, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
}

// AckNow makes the kernel send an acknowledgement that it is delaying (TCP_QUICKACK).
func AckNow(conn net.Conn) { set(conn, unix.TCP_QUICKACK, 1) }

// set sets a TCP option. Other sockets ignore it.
func set(conn net.Conn, option, value int) {
	if raw := Raw(conn); raw != nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value) })
	}
}
