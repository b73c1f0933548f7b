package replication

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// spiedConn notes the kind of the connection on which an entry is sent.
type spiedConn struct {
	net.Conn
	kind kind
	seen *atomic.Uint32 // a bit for each kind
}

func (c *spiedConn) Write(b []byte) (int, error) {
	if p, err := readPreface(bytes.NewReader(b)); err == nil {
		c.kind = p.kind
	}
	if bytes.Contains(b, []byte("spied")) {
		c.seen.Or(1 << c.kind)
	}
	return c.Conn.Write(b)
}

// The library's own connections cost more CPU for each entry.
func TestEntriesTakeTheirOwnConnections(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		var seen atomic.Uint32
		c := newCluster(t, 2, 1, inMemory, func(_ int, c *Config) {
			c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := simnet.DialContext(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return &spiedConn{Conn: conn, seen: &seen}, nil
			}
		})
		c.propose(0, "spied")
		c.waitSame(0, 1)
		if seen.Load() != 1<<kindAppends {
			t.Errorf("kinds %b, want only %d", seen.Load(), kindAppends)
		}
	})
}
