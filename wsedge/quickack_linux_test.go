package wsedge_test

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// This test reads the socket's option, because the delay itself is a timing. The bench's scenario state shows that in the p99
// of its lists.
func TestPongThatReleasesNoRecordsIsAcknowledgedAtOnce(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	_, err := e.DialByHand(64 << 10).Message()
	if err != nil {
		t.Fatal(err)
	}
	s := onlySession(e)
	control := func(f func(fd int) error) {
		var failed error
		err := socket.Raw(s.Conn).Control(func(fd uintptr) { failed = f(int(fd)) })
		if err != nil || failed != nil {
			t.Fatal(errors.Join(err, failed))
		}
	}
	control(func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0) })
	s.Pong(make([]byte, flow.PayloadSize))
	control(func(fd int) error {
		quick, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK)
		if quick != 1 {
			t.Error("the socket still delays its acknowledgements")
		}
		return err
	})
}
