package replication

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// What nodes send to each other, and what they write to their shared logs, has versions. A node
// says which versions it speaks at the start of a liveness connection (liveness.go):
//
//	wire   what crosses the cluster port: preface, liveness, gRPC, Raft's messages.
//	       3: the first release.
//	       4: entries with the numbers of epochs (ledger/number.go), and snapshots of such ledgers.
//	       5: entries with schemas (ledger/schema.go), and snapshots of groups that have schemas.
//	       6: edge nodes (edges.go), and schemas that are named by GUID.
//	       7: AppendEntries and the records of lists on connections of their own (packages appends, rows).
//	       8: entries and snapshots with failovers and seeks (ledger/move.go).
//	       9: entries that commit before their sync, and the recovery from their loss (recovery.go).
//	entry, snapshot   the formats of Raft's log and its snapshots (ledger/entry.go, snapshot.go).
//
// Two nodes are compatible if each understands what the other sends. A node that connects to an
// incompatible one logs that, and then treats it as unreachable: it does not call it, does not
// count it as alive, and sends it no Raft messages.
//
// A build skips entries with content that it does not know, and cannot read snapshots with it
// (bridge.Knowledge). So nodes write nothing of that kind while the cluster has a node with such a
// build, or one that had it when it was last reached: in the middle of an upgrade that node must be
// able to come back. Once the log has such content, a node gives the version that introduced it as
// its oldest.
const (
	wireVersion = 9
	// The first versions that accept connections of kindAppends and of kindRows.
	wireAppends, wireRows = 7, 7
	// wireEdges is the first version that accepts edge nodes.
	wireEdges = 6
	// oldestWire is the oldest version that is compatible with this build.
	oldestWire = 3
	// maxGreeting limits what a node says about itself, in bytes of JSON.
	maxGreeting = 16 << 10
)

// greeting is what a node says about itself, as JSON, at the start of a liveness connection. A
// reader ignores unknown fields, and missing ones are zero.
type greeting struct {
	Version    string `json:"version"` // of the build, for people
	Wire       int    `json:"wire"`
	OldestWire int    `json:"oldest_wire"`
	Entry      int    `json:"entry"`    // the format that it writes, and the newest that it reads
	Snapshot   int    `json:"snapshot"` // the same for snapshots
	Groups     int    `json:"groups"`
	// Configured is how many groups have a configuration on this node: none while it waits to be
	// added.
	Configured int `json:"configured"`
	// Peers are the names in its TIDEWIRE_CLUSTER_PEERS, sorted. All nodes of a new cluster must
	// have the same list.
	Peers []bridge.NodeID `json:"peers"`
}

// newGreeting returns the greeting for a configuration.
func newGreeting(cfg Config) greeting {
	g := greeting{
		Version: cfg.Version, Wire: wireVersion, OldestWire: oldestWire,
		Entry: bridge.EntryFormat, Snapshot: bridge.SnapshotFormat, Groups: cfg.Groups,
	}
	for _, p := range cfg.Peers {
		g.Peers = append(g.Peers, p.ID)
	}
	slices.Sort(g.Peers)
	if cfg.Needs != nil {
		g.OldestWire = max(g.OldestWire, int(cfg.Needs()))
	}
	return g
}

// greeting returns what this node says about itself now.
func (n *Node) greeting() greeting {
	g := newGreeting(n.cfg)
	for _, group := range n.groups {
		if len(group.raft.GetConfiguration().Configuration().Servers) > 0 {
			g.Configured++
		}
	}
	return g
}

// encode returns the greeting in at most maxGreeting bytes.
func (g greeting) encode() []byte {
	b, err := json.Marshal(g)
	if err != nil || len(b) > maxGreeting {
		g.Peers = nil // there are thousands of nodes: the lists are not compared then
		b, _ = json.Marshal(g)
	}
	return b
}

// ErrIncompatible: another node's build or TIDEWIRE_GROUPS is incompatible with this node's.
var ErrIncompatible = errors.New("incompatible nodes")

// checkCompatible returns why two nodes are incompatible, or nil if they are compatible.
func (g greeting) checkCompatible(other greeting) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s: this node runs %s, the other %s", ErrIncompatible, fmt.Sprintf(format, args...), g.Version, other.Version)
	}
	older := func(this bool) string {
		if this {
			return "upgrade this node"
		}
		return "upgrade the other node"
	}
	switch {
	case other.Wire < g.OldestWire || g.Wire < other.OldestWire:
		return bad("wire version %d (down to %d) here, %d (down to %d) there: %s", g.Wire, g.OldestWire, other.Wire, other.OldestWire, older(g.Wire < other.OldestWire))
	case g.Entry != other.Entry:
		return bad("log entries of format %d here, %d there: %s", g.Entry, other.Entry, older(g.Entry < other.Entry))
	case g.Snapshot != other.Snapshot:
		return bad("snapshots of format %d here, %d there: %s", g.Snapshot, other.Snapshot, older(g.Snapshot < other.Snapshot))
	case other.Groups != g.Groups:
		return bad("TIDEWIRE_GROUPS is %d here, %d there: it must be the same on all nodes, for the life of a cluster", g.Groups, other.Groups)
	}
	return nil
}

// Formats returns the versions that this build speaks and writes.
func Formats() bridge.FormatStatus {
	return bridge.FormatStatus{Wire: wireVersion, OldestWire: oldestWire, Entry: bridge.EntryFormat, Snapshot: bridge.SnapshotFormat}
}

// Lacks reports whether any peer runs, or may run, a build that does not know k. A peer counts as
// "may" if other nodes reach it but this node never has, because its build is then unknown.
func (n *Node) Lacks(k bridge.Knowledge) bool {
	others := n.members.others()
	heard := func(id bridge.NodeID) bool {
		return slices.ContainsFunc(others, func(by bridge.NodeID) bool {
			v, ok := n.views.Get(by)
			return ok && v.Reaches(id)
		})
	}
	return slices.ContainsFunc(others, func(id bridge.NodeID) bool {
		r := n.members.route(id)
		return r != nil && (r.lacks(k) || r.greeting().Wire == 0 && heard(id))
	})
}
