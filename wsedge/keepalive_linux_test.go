package wsedge_test

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// An idle client gets no TCP probes, although the listener has Go's default keepalive.
func TestNoTCPKeepalive(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Dial()
	var on int
	var err error
	read := func(fd uintptr) { on, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE) }
	if cerr := socket.Raw(onlySession(e).Conn).Control(read); cerr != nil || err != nil || on != 0 {
		t.Errorf("SO_KEEPALIVE is %d: %v, %v", on, cerr, err)
	}
}
