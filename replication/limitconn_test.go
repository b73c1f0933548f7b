package replication

import (
	"io"
	"net"
	"testing"
)

// The number of bytes that a node reads from a peer between two answers is limited.
func TestLimitConn(t *testing.T) {
	a, b := net.Pipe()
	defer func() { _ = a.Close(); _ = b.Close() }()
	c := newLimitConn(a, 10)
	go func() {
		for range 4 {
			_, _ = b.Write(make([]byte, 5))
		}
	}()
	buf := make([]byte, 5)
	for range 2 {
		if _, err := io.ReadFull(c, buf); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Read(buf); err != errMessageTooLarge {
		t.Errorf("over the limit: %v", err)
	}
	go func() { _, _ = io.ReadFull(b, make([]byte, 1)) }()
	if _, err := c.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, buf); err != nil {
		t.Errorf("after an answer: %v", err)
	}
}
