package election

import (
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// ViewAge is how old the view of a peer may be.
const ViewAge = 3 * time.Second

// View is what a node says about itself.
type View struct {
	At       time.Time
	Draining bool            // wants no leadership: stopping, or its disk hung (slowdisk.go)
	Alive    []bridge.NodeID // the nodes that it reaches, and itself at the end
	Groups   []Standing      // by group
}

// Standing is a node's state in one group.
type Standing struct {
	bridge.GroupStatus
	LastTerm     uint64        // of the entry Last
	Quiet        time.Duration // how long it has not heard from the group's leader; 0 if it leads
	NotCandidate bool          // it must not or cannot stand for election (newcomer.go, recovery.go)
	Recovering   bool          // it takes part in a recovery from a loss of power (recovery.go)
	Fitness      Eligibility   // whether it is eligible to lead the group
}

// Newer reports whether a log is more up to date than another. A candidate gets no vote from a node
// whose log is more up to date than its own (Raft, section 5.4.1).
func (s Standing) Newer(than Standing) bool {
	if s.LastTerm != than.LastTerm {
		return s.LastTerm > than.LastTerm
	}
	return s.Last > than.Last
}

// unconfigured reports whether a node does not even have the first configuration. Such a node does
// not know yet whether there is a cluster, and does not vote (firststart.go in package
// replication).
func (s Standing) unconfigured() bool { return s.Last == 0 }

// blank reports whether the node has no data: no entry but the first configuration, and no vote.
func (v View) blank() bool {
	return !slices.ContainsFunc(v.Groups, func(s Standing) bool { return s.Last > 1 || s.Term > 1 })
}

// Reaches reports whether the node has a working connection to another one.
func (v View) Reaches(id bridge.NodeID) bool { return slices.Contains(v.Alive, id) }

// Views are the views of the peers. Placement refreshes them.
type Views struct {
	mu sync.Mutex
	by map[bridge.NodeID]View
}

func (v *Views) Set(id bridge.NodeID, w View) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.by == nil {
		v.by = map[bridge.NodeID]View{}
	}
	v.by[id] = w
}

// Forget drops the view of a node that has left the cluster.
func (v *Views) Forget(id bridge.NodeID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.by, id)
}

// Get returns a node's view, and whether there is one that is not older than ViewAge.
func (v *Views) Get(id bridge.NodeID) (View, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	w, ok := v.by[id]
	return w, ok && time.Since(w.At) < ViewAge
}
