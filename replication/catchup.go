package replication

import (
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge"
)

// A catchUp tracks whether this node has applied what a group had committed before its leader's term. The leader's
// applied index does not tell that, because a leader that has just started has a log, but has applied little of it.
type catchUp struct {
	wasReached atomic.Bool // The node has been caught up at some time since its start.

	mu   sync.Mutex
	term bridge.Term
	// last is where the leader's log ended in its first view of that term. Later entries do not count, because a busy
	// follower might never have them all.
	last uint64
}

// hasLogOf reports whether this follower has applied the log with which a leader has begun its term. view is the
// leader's own status.
func (g *group) hasLogOf(leader bridge.NodeID, view bridge.GroupStatus) bool {
	if view.Leader != leader { // The view is from before the election, so the next one decides.
		return g.catchUp.wasReached.Load()
	}
	last := g.catchUp.awaited(view)
	if last > 0 && (g.raft.AppliedIndex() < last || !g.machineHas(last)) {
		return false
	}
	g.catchUp.reach(view.Term)
	return true
}

// awaited returns the last entry that the node still needs for a leader's term, or 0.
func (c *catchUp) awaited(leader bridge.GroupStatus) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != leader.Term {
		c.term, c.last = leader.Term, leader.Last
	}
	return c.last
}

// reach ends the wait for a term, because the check reads the log, and an idle node would repeat it for ever.
func (c *catchUp) reach(term bridge.Term) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == term {
		c.last = 0
	}
}
