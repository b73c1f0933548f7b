package nodetest

import (
	"io"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
)

// A Meter forwards connections of clients to a node, and counts the bytes that the node sends.
type Meter struct {
	Addr  string
	Bytes atomic.Int64
}

// Measure starts a Meter for the node at an address. It stops when the test ends.
func Measure(t testing.TB, node string) *Meter {
	t.Helper()
	m := new(Meter)
	count := func(client io.Writer, server io.Reader) { _, _ = io.Copy(io.MultiWriter(client, m), server) }
	m.Addr = tcpproxy.Start(t, tcpproxy.Config{To: node, ToClient: count}).Addr()
	return m
}

// Write counts the bytes.
func (m *Meter) Write(p []byte) (int, error) {
	m.Bytes.Add(int64(len(p)))
	return len(p), nil
}
