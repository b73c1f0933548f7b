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

// Entries take the cheap way to a peer that knows it, and the library's way to an older build.
func TestEntriesTakeTheWayThatThePeerKnows(t *testing.T) {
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
		c.propose(0, "first")
		c.waitSame(0, 1)
		for i, want := range []struct {
			wire int
			kind kind
		}{{wireVersion, kindAppends}, {wireAppends - 1, kindRaft}, {oldestWire, kindRaft}, {wireAppends, kindAppends}} {
			for j, n := range c.nodes {
				r := n.members.route(c.peers[1-j].ID)
				g := r.greeting()
				g.Wire = want.wire
				r.setGreeting(g, nil)
			}
			seen.Store(0)
			c.propose(0, "spied"+string(rune('a'+i)))
			c.waitSame(0, 2+i)
			if got := seen.Load(); got != 1<<want.kind {
				t.Errorf("wire version %d: kinds %b, want only %d", want.wire, got, want.kind)
			}
		}
	})
}
