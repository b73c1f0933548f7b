package replication

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/peerpb"
)

func withRecovery(_ int, c *Config) { c.WriteBehind, c.RecoveryEntry = true, []byte("recovery") }

// recovers stops all nodes as if they had crashed, starts some, and reports whether they write the recovery entry.
func (c *cluster) recovers(started ...int) bool {
	for _, n := range c.nodes {
		n.cancel()
		n.loops.Wait()
		for _, g := range n.groups {
			g.leadership.stop()
			g.recovery.mu.Lock()
			g.recovery.state = incompleteLog
			g.recovery.mu.Unlock()
		}
	}
	for i := range c.nodes {
		c.kill(i)
	}
	for _, i := range started {
		c.start(i)
	}
	found := false
	for g := range bridge.GroupID(c.configs[0].Groups) {
		leader := c.waitLeader(g)
		found = found || slices.Contains(c.toys[leader].applied(g), "recovery")
	}
	return found
}

// The edge follows one voter, which is the last to return.
func TestCrashDoesNotCutOffAnOlderEdge(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 3, withEdges, withSecret, withRecovery)
		e := c.edge("e1", nil)
		e.waitCaughtUp(t)
		time.Sleep(5 * time.Second) // until all voters have caught up
		older := newGreeting(Config{Version: "older", Groups: 3})
		older.Wire = wireRows
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := peerpb.NewFollowClient(e.connections()[0].Conn).State(ctx, &peerpb.StateRequest{Node: "e2", Greeting: older.encode()})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * forgetOlderAfter)
		var others []int
		for i, n := range c.nodes {
			if n.older.edges.Load() == 0 {
				others = append(others, i)
			}
		}
		if c.recovers(others...) {
			t.Fatal("the log has an entry that the edge cannot read")
		}
		c.start(3 - others[0] - others[1])
		time.Sleep(2 * forgetOlderAfter)
		if !c.recovers(0, 1, 2) {
			t.Error("the edge is gone, and the log has no recovery")
		}
	})
}

func TestCrashDoesNotCutOffAnOlderVoterThatIsDown(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, withRecovery)
		time.Sleep(5 * time.Second) // until all have greeted each other
		for _, n := range c.nodes[:2] {
			older := n.greetingOf(c.peers[2].ID)
			older.Wire = wireRows
			n.members.route(c.peers[2].ID).setGreeting(older, nil)
		}
		time.Sleep(2 * time.Second)
		if c.recovers(0, 1) {
			t.Error("the log has an entry that the third voter cannot read")
		}
	})
}
