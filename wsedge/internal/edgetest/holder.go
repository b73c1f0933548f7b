package edgetest

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
)

// NewWithState makes an edge with the compacted topic "orders", of one partition.
func NewWithState(t testing.TB, cc cache.Config, change func(*wsedge.Config)) *Edge {
	e := New(t, cc, change)
	e.Node.SetTopic("orders", bridge.TopicView{Partitions: 1, Exposed: true, Publish: true, State: true})
	return e
}

// Holder is a client that follows docs/protocol.md: it keeps its vector, and the value of each
// subject.
type Holder struct {
	Held   map[string]string // values by subject
	Vector map[int32]bridge.Position
}

// Take applies a message from the server.
func (h *Holder) Take(m *Message) {
	switch m.Op {
	case "subbed":
		if m.Recovered == nil || !*m.Recovered {
			h.Held = make(map[string]string)
		}
		h.Vector = make(map[int32]bridge.Position)
	case "msg":
		if h.Held[m.Subject] = string(m.Data); m.Null {
			delete(h.Held, m.Subject)
		}
		m.At = [][3]uint64{m.Pos}
	}
	for _, at := range m.At {
		if pos := (bridge.Position{Epoch: bridge.Epoch(at[1]), Seqno: bridge.Seqno(at[2])}); pos.After(h.Vector[int32(at[0])]) {
			h.Vector[int32(at[0])] = pos
		}
	}
}

// UntilLive reads up to live, and returns what the answer to the sub says after "at".
func (h *Holder) UntilLive(c *Client) (subbed string) {
	c.T.Helper()
	for {
		m := c.Next()
		h.Take(&m)
		switch m.Op {
		case "subbed":
			_, subbed, _ = strings.Cut(m.Raw, `,"at":`)
		case "msg", "hb":
		case "live":
			return subbed
		default:
			c.T.Fatal(m.Raw)
		}
	}
}
