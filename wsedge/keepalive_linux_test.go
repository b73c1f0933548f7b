package wsedge_test

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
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

// reportingListener passes on the connections that it accepts.
type reportingListener struct {
	net.Listener
	accepted chan net.Conn
}

func (l reportingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.accepted <- conn
	}
	return conn, err
}

// An HTTP/1.1 connection has no heartbeat between requests, so only probes find a dead client before the idle timeout.
func TestIdleHTTPConnectionIsProbedLate(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.TLS = nil })
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln := reportingListener{inner, make(chan net.Conn, 1)}
	go func() { _ = e.Server.Serve(ln) }()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := io.WriteString(client, "GET /history?subject=/one/a HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	edgetest.ReadAnswer(t, client)
	var on, idle int
	read := func(fd uintptr) {
		on, _ = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE)
		idle, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE)
	}
	if err := socket.Raw(<-ln.accepted).Control(read); err != nil || on == 0 || idle <= 300 {
		t.Errorf("SO_KEEPALIVE is %d and TCP_KEEPIDLE %d s, want probes after more than five minutes: %v", on, idle, err)
	}
}
