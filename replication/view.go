package replication

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/election"
)

// askAll calls f for all nodes at the same time, and returns the answers of those that succeed.
func askAll[V any](ids []bridge.NodeID, f func(bridge.NodeID) (V, error)) map[bridge.NodeID]V {
	var mu sync.Mutex
	var wg sync.WaitGroup
	answers := map[bridge.NodeID]V{}
	for _, id := range ids {
		wg.Go(func() {
			if v, err := f(id); err == nil {
				mu.Lock()
				answers[id] = v
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return answers
}

// reachable returns the other nodes that this one reaches.
func (n *Node) reachable() []bridge.NodeID {
	return slices.DeleteFunc(n.members.others(), func(id bridge.NodeID) bool { return !n.PeerAlive(id) })
}

// ownView returns this node's view. Any goroutine may call it after Open has returned.
func (n *Node) ownView() election.View {
	v := election.View{At: time.Now(), Draining: n.draining.Load() || n.slowDisk(), Alive: append(n.reachable(), n.cfg.NodeID)}
	for _, g := range n.groups {
		v.Groups = append(v.Groups, g.standing())
	}
	return v
}

// status returns this node's state in the group. /status and all messages to other nodes take it
// from here. Applied is the last entry that the library has handed over, also one of its own.
func (g *group) status() bridge.GroupStatus {
	leader, _ := g.leader()
	return bridge.GroupStatus{
		Group: g.id, Leader: leader, Term: bridge.Term(g.raft.CurrentTerm()), Applied: g.raft.AppliedIndex(), Last: g.raft.LastIndex(),
	}
}

// machineStatus is status with the last entry that the machine has applied. Nodes compare it with
// their own machine to see whether they have caught up.
func (g *group) machineStatus() bridge.GroupStatus {
	s := g.status()
	s.Applied = g.fsm.applied.Load()
	return s
}

// standing returns what other nodes need to know to choose a leader.
func (g *group) standing() election.Standing {
	// It is read before the log's end, which therefore includes the entry that has ended a recovery.
	recovering := g.recovery.isActive()
	s := election.Standing{
		GroupStatus:  g.machineStatus(),
		Recovering:   recovering,
		LastTerm:     g.lastTerm(),
		NotCandidate: !g.mayLead() || g.log.Hangs(),
		Fitness:      g.node.eligibility.Of(g.id, time.Now()),
	}
	if g.raft.State() != raft.Leader {
		s.Quiet = time.Since(g.raft.LastContact())
	}
	return s
}

// lastTerm returns the term of the last entry, in the log or the snapshot. The library only has it
// in its statistics.
func (g *group) lastTerm() uint64 {
	stats := g.raft.Stats()
	var last uint64
	for _, k := range []string{"last_log_term", "last_snapshot_term"} {
		t, _ := strconv.ParseUint(stats[k], 10, 64) // the library writes numbers
		last = max(last, t)
	}
	return last
}
