package replication

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
)

// A retryGate lets Raft's leader send to a node as soon as that node is back.
//
// The library retries sending entries to a node that does not answer, with longer and longer
// pauses: after half a minute it waits ten seconds between two attempts. A node that came back
// would wait that long for the entries that it missed. This node knows when a peer is back. So the
// second attempt waits here until the peer is back. When that attempt succeeds, the library's
// pauses end.
type retryGate struct {
	alive   func(bridge.NodeID) bool
	leads   func() bool     // whether this node leads the group; a follower has nothing to send
	stopped <-chan struct{} // closed when this node stops

	mu     sync.Mutex
	failed map[raft.ServerID]bool // the last attempt to send entries to it failed
	back   chan struct{}          // closed and replaced when a node came back or left the cluster
}

const (
	// retryWaitLimit limits the wait. Liveness may be wrong about a peer that entries would reach.
	retryWaitLimit = 30 * time.Second
	// retryCheckEvery is the period of checking whether this node still leads.
	retryCheckEvery = time.Second
)

// newRetryGate returns the gate of one Raft group.
func newRetryGate(alive func(bridge.NodeID) bool, leads func() bool, stopped <-chan struct{}) *retryGate {
	return &retryGate{alive: alive, leads: leads, stopped: stopped, failed: map[raft.ServerID]bool{}, back: make(chan struct{})}
}

// peersChanged wakes all waiting goroutines, because a node came back or left the cluster.
func (g *retryGate) peersChanged() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.back)
	g.back = make(chan struct{})
}

// wait returns when there is a reason to try to send entries to a node.
func (g *retryGate) wait(id raft.ServerID) {
	g.mu.Lock()
	failed := g.failed[id]
	g.mu.Unlock()
	if !failed { // as for nearly every message: it needs no timers
		return
	}
	limit := time.NewTimer(retryWaitLimit)
	defer limit.Stop()
	look := time.NewTicker(retryCheckEvery)
	defer look.Stop()
	for {
		g.mu.Lock()
		failed, back := g.failed[id], g.back
		g.mu.Unlock()
		if !failed || g.alive(bridge.NodeID(id)) || !g.leads() {
			return
		}
		select {
		case <-back:
		case <-look.C:
		case <-limit.C:
			return
		case <-g.stopped:
			return
		}
	}
}

// sent stores whether entries reached the node.
func (g *retryGate) sent(id raft.ServerID, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.failed[id] = true
	} else {
		delete(g.failed, id)
	}
}
