package verify

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// A reader that is no longer slow must get a large receive window, or it needs minutes for its backlog.
func TestSlowReaderRegainsItsWindow(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	tcp, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	pace := &throttle{}
	pace.rate.Store(1 << 20)
	client := pace.wrap(tcp)
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, rate := range []int64{1 << 20, 0} {
		pace.rate.Store(rate)
		chunk := make([]byte, 1000)
		if _, err := server.Write(chunk); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(client, chunk); err != nil {
			t.Fatal(err)
		}
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var clamp int
	if err := raw.Control(func(fd uintptr) { clamp, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP) }); err != nil {
		t.Fatal(err)
	}
	if err != nil || clamp < 128<<10 {
		t.Errorf("the window is limited to %d bytes: %v", clamp, err)
	}
}
