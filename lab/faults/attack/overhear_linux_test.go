package attack

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// An Ear records what clients send to a port, and nothing else. If there is too much other traffic
// on the interface, the Ear may miss a part. Then the test tries again.
func TestOverhear(t *testing.T) {
	want := bytes.Repeat([]byte("the client's "), 1000)
	for begun := time.Now(); ; {
		said := overhear(t, want)
		switch {
		case len(said) == 1 && bytes.Equal(said[0], want[:maxOverheard]):
			return
		case len(said) > 1, len(said) == 1 && !bytes.HasPrefix(want, said[0]), time.Since(begun) > waitTime:
			t.Fatalf("heard %d streams: %.100q", len(said), said)
		}
	}
}

// overhear sends data to a port and back, and returns what an Ear recorded.
func overhear(t *testing.T, want []byte) [][]byte {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	e, err := Listen("lo", "127.0.0.1:1", l.Addr().String())
	if errors.Is(err, unix.EPERM) {
		t.Skip("NOT RUN: recording what passes an interface needs CAP_NET_RAW")
	} else if err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	s, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	if _, err := s.Write([]byte("the server's")); err != nil {
		t.Fatal(err)
	}
	go func() {
		_, _ = c.Write(want[:100])
		_, _ = c.Write(want[100:])
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	defer func() { _ = c.Close() }()
	if got, err := io.ReadAll(s); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
	return e.Stop()
}
