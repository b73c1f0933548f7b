package nonblock

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/race"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair returns the two ends of a connection.
func pair(t *testing.T) (a, b *net.TCPConn) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer func() { _ = ln.Close() }()
	a, err = net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
	must(t, err)
	b, err = ln.AcceptTCP()
	must(t, err)
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	return a, b
}

// One write is larger than the sockets' buffers, so both sides must wait for each other.
func TestBytesArriveInOrder(t *testing.T) {
	a, b := pair(t)
	must(t, a.SetWriteBuffer(128<<10))
	want := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		c := Conn(a)
		if n, err := c.Write(want); n != len(want) || err != nil {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
		_ = c.Close()
	})
	if got, err := io.ReadAll(Conn(b)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes: %v", len(got), err)
	}
}

// Callers tell timeouts, resets and their own Close apart, as they do for package net.
func TestErrorsAreThoseOfNet(t *testing.T) {
	read := func(c net.Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c net.Conn) (err error) {
		for b := make([]byte, 1<<20); err == nil; {
			_, err = c.Write(b)
		}
		return err
	}
	late := func(c net.Conn, _ *net.TCPConn) { _ = c.SetDeadline(time.Now().Add(10 * time.Millisecond)) }
	closed := func(c net.Conn, _ *net.TCPConn) { time.AfterFunc(10*time.Millisecond, func() { _ = c.Close() }) }
	reset := func(_ net.Conn, peer *net.TCPConn) { _, _ = peer.SetLinger(0), peer.Close() }
	for _, c := range []struct {
		op    string
		do    func(net.Conn) error
		cause func(c net.Conn, peer *net.TCPConn)
		want  error
	}{
		{"read", read, late, os.ErrDeadlineExceeded}, {"write", write, late, os.ErrDeadlineExceeded},
		{"read", read, closed, net.ErrClosed}, {"write", write, closed, net.ErrClosed},
		{"read", read, reset, syscall.ECONNRESET},
	} {
		a, b := pair(t)
		conn := Conn(a)
		c.cause(conn, b)
		err := c.do(conn)
		e, ok := errors.AsType[*net.OpError](err)
		if !ok || !errors.Is(err, c.want) || e.Op != c.op || e.Timeout() != (c.want == os.ErrDeadlineExceeded) {
			t.Errorf("%s: %v, want %v", c.op, err, c.want)
		}
	}
	a, b := pair(t)
	reset(a, b)
	if err := write(Conn(a)); !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		t.Errorf("write after a reset: %v", err)
	}
}

func TestCallsAllocateNothing(t *testing.T) {
	a, b := pair(t)
	from, to, buf := Conn(a), Conn(b), make([]byte, 1)
	if _, same := from.(*net.TCPConn); same && runtime.GOOS == "linux" && !race.Enabled {
		t.Error("the connection was not replaced")
	}
	if n := testing.AllocsPerRun(100, func() {
		_, err := from.Write(buf)
		must(t, err)
		_, err = to.Read(buf)
		must(t, err)
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
