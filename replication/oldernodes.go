package replication

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// olderNodes remembers that the cluster has voters or edge nodes with a build that does not know the recovery entry. The
// entry would cut them off, so a crash in the middle of an upgrade must not write it. Without it, clients get lost
// records a second time, in a new epoch.
//
// After a crash the election may come before these nodes have connected, so the memory is a file. Only one voter sees
// each edge node, so voters tell each other in their views.
type olderNodes struct {
	mark  string // path of the file
	exist atomic.Bool
	edges atomic.Int32 // how many older edge nodes follow this voter
	seen  time.Time    // when they last may have existed; only housekeeping uses it
}

// forgetOlderAfter gives an older edge node the time to connect again.
const forgetOlderAfter = 10 * time.Second

func (o *olderNodes) load(dir string) {
	o.mark, o.seen = filepath.Join(dir, "older-nodes"), time.Now()
	_, err := os.Stat(o.mark)
	o.exist.Store(err == nil)
}

// remember does not sync the file, and a failure is repaired by the next round of housekeeping.
func (o *olderNodes) remember() {
	if !o.exist.Load() {
		o.exist.Store(os.WriteFile(o.mark, nil, 0o600) == nil)
	}
}

// noteOlderNodes updates the memory.
func (n *Node) noteOlderNodes() {
	o := &n.older
	isUnknown := func(id bridge.NodeID) bool { return n.greetingOf(id).Wire == 0 }
	isRecovering := func(g *group) bool { return g.recovery.isActive() }
	switch {
	case n.hasOlderEdges() || n.hasOlderMember():
		o.remember()
		o.seen = time.Now()
	case slices.ContainsFunc(n.members.others(), isUnknown) || slices.ContainsFunc(n.groups, isRecovering):
		o.seen = time.Now()
	case time.Since(o.seen) > forgetOlderAfter && o.exist.Swap(false):
		_ = os.Remove(o.mark) // If it stays, the next start removes it.
	}
}

// mayHaveOlderNodes reports whether the recovery entry could cut off a node.
func (n *Node) mayHaveOlderNodes() bool {
	if n.cfg.Needs != nil && n.cfg.Needs() >= bridge.KnowsMoves {
		return false // They are cut off already.
	}
	return n.hasOlderMember() || n.older.exist.Load() || n.hasOlderEdges()
}

// hasOlderEdges reports whether an edge node of an older release follows this voter, or follows any other voter that
// this one can reach.
func (n *Node) hasOlderEdges() bool {
	return n.older.edges.Load() > 0 || slices.ContainsFunc(n.reachable(), func(id bridge.NodeID) bool {
		v, _ := n.views.Get(id)
		return v.HasOlderEdges
	})
}

// greetingOf returns a member's last greeting, or zero if this process has had none.
func (n *Node) greetingOf(id bridge.NodeID) greeting {
	r := n.members.route(id)
	if r == nil {
		return greeting{}
	}
	return r.greeting()
}

// olderEdgeCounter counts the older edge nodes that follow a voter.
type olderEdgeCounter struct {
	peerpb.FollowServer
	older *olderNodes
}

func (c olderEdgeCounter) State(r *peerpb.StateRequest, out grpc.ServerStreamingServer[peerpb.StateReply]) error {
	var g greeting
	if len(r.Greeting) <= maxGreeting && json.Unmarshal(r.Greeting, &g) == nil && g.Wire < int(bridge.KnowsRecovery) {
		c.older.edges.Add(1)
		defer c.older.edges.Add(-1)
		c.older.remember()
	}
	return c.FollowServer.State(r, out)
}
