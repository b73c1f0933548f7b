package door

import (
	"net"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/wsedge/socket"
)

// hasHungUp reports whether the client has closed or reset the connection, even if what it sent before is still unread.
// It returns false if the system cannot tell.
func hasHungUp(conn net.Conn) (hungUp bool) {
	if raw := socket.Raw(conn); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			hungUp = err == nil && n > 0
		})
	}
	return hungUp
}
