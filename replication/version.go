package replication

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// What nodes send to each other, and what they write to their shared logs, has versions. A node
// says which versions it speaks at the start of a liveness connection (liveness.go):
//
//	wire              what crosses the cluster port: preface, liveness, gRPC, Raft's messages, and the
//	                  operations that entries may have. Release 0.6.0 introduced version 9.
//	entry, snapshot   the formats of Raft's log and its snapshots (ledger/entry.go, snapshot.go).
//
// Two nodes are compatible if each understands what the other sends. A node that connects to an
// incompatible one logs that, and then treats it as unreachable: it does not call it, does not
// count it as alive, and sends it no Raft messages.
//
// A build skips operations that it does not know, and would reach another state. So a new kind of
// operation needs a new wire version.
const (
	wireVersion = 9
	// oldestWire is the oldest version that is compatible with this build.
	oldestWire = 9
	// retiredWireStep says how to upgrade from a version below oldestWire.
	retiredWireStep = "0.5.0 and older cannot run beside the new release: stop all nodes for this upgrade, or go through 0.10.0"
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
	if slices.ContainsFunc(n.members.others(), n.hasRetiredWire) {
		// The released builds print no other text of a greeting, and their own advice lacks this step.
		g.Version += " (" + retiredWireStep + ")"
	}
	return g
}

// hasRetiredWire reports whether a member spoke a version below oldestWire when it was last reached.
func (n *Node) hasRetiredWire(id bridge.NodeID) bool {
	r := n.members.route(id)
	if r == nil {
		return false
	}
	wire := r.greeting().Wire
	return wire != 0 && wire < oldestWire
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
		advice := older(g.Wire < other.OldestWire)
		if min(g.Wire, other.Wire) < oldestWire {
			advice += " (" + retiredWireStep + ")"
		}
		return bad("wire version %d (down to %d) here, %d (down to %d) there: %s",
			g.Wire, g.OldestWire, other.Wire, other.OldestWire, advice)
	case g.Entry != other.Entry:
		return bad("log entries of format %d here, %d there: %s", g.Entry, other.Entry, older(g.Entry < other.Entry))
	case g.Snapshot != other.Snapshot:
		return bad("snapshots of format %d here, %d there: %s", g.Snapshot, other.Snapshot, older(g.Snapshot < other.Snapshot))
	case other.Groups != g.Groups:
		return bad("TIDEWIRE_GROUPS is %d here, %d there: it must be the same on all nodes, for the life of a cluster", g.Groups, other.Groups)
	}
	return nil
}

// refusedByRetiredWire matches what a voter of 0.2.0 to 0.5.0 answers an edge node of this build.
var refusedByRetiredWire = regexp.MustCompile(`(wire version|here,) [67] \(down to`)

// explainRefusal adds the step that such a voter does not know. It sends an edge node only this text, and no greeting.
func explainRefusal(why string) string {
	if refusedByRetiredWire.MatchString(why) {
		return why + " (" + retiredWireStep + ")"
	}
	return why
}

// Formats returns the versions that this build speaks and writes.
func Formats() bridge.FormatStatus {
	return bridge.FormatStatus{Wire: wireVersion, OldestWire: oldestWire, Entry: bridge.EntryFormat, Snapshot: bridge.SnapshotFormat}
}
