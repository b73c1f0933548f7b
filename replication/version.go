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
//	                  operations that entries may have.
//	entry, snapshot   the formats of Raft's log and its snapshots (ledger/entry.go, snapshot.go).
//
// Two nodes are compatible if each understands what the other sends. A node that connects to an
// incompatible one logs that, and then treats it as unreachable: it does not call it, does not
// count it as alive, and sends it no Raft messages.
//
// A node runs only beside those of its own release and the two next to it, so that no code has to serve older ones.
// Each release therefore has a wire version of its own. Releases 0.6.0 to 0.12.0 all have version 9.
//
// A build skips operations that it does not know, and would reach another state. So a release that writes a new kind of
// operation must not do so beside the release before it.
const (
	wireVersion = 10
	// oldestWire is the oldest version that is compatible with this build.
	oldestWire = wireVersion - 1
	// skipAdvice says how to upgrade from a release that is too old for a rolling upgrade.
	skipAdvice = "only neighbouring releases run side by side: stop all nodes for this upgrade, or upgrade one release at a time"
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
	if n.rulesOutOldestWire() {
		// A member that is too old would accept this node for its wire version, and prints no other text of a greeting.
		g.OldestWire = wireVersion
		g.Version += " (" + skipAdvice + ")"
	}
	return g
}

// rulesOutOldestWire reports whether a member of a release before the last one is running, and none has the last
// release. Both get the same greeting, and a refusal by the last release could cost the cluster its majority.
func (n *Node) rulesOutOldestWire() (hasTooOld bool) {
	for _, id := range n.members.others() {
		r := n.members.route(id)
		if r == nil {
			continue
		}
		if g := r.greeting(); g.isTooOld() {
			hasTooOld = hasTooOld || r.hasJustGreeted()
		} else if g.Wire == oldestWire {
			return false
		}
	}
	return hasTooOld
}

// beforeLastRelease matches the versions before 0.12.0, because nothing else tells their nodes from those of 0.12.0.
var beforeLastRelease = regexp.MustCompile(`^v?0\.(\d|10|11)\.\d`)

// isTooOld reports whether a greeting is from a release before the last one. A build whose version is no release
// number is judged by its wire version alone.
func (g greeting) isTooOld() bool {
	return g.Wire < oldestWire || g.Wire == oldestWire && beforeLastRelease.MatchString(g.Version)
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
	case other.Wire < g.OldestWire || g.Wire < other.OldestWire || g.isTooOld() || other.isTooOld():
		return bad("wire version %d (down to %d) here, %d (down to %d) there: %s (%s)",
			g.Wire, g.OldestWire, other.Wire, other.OldestWire, older(g.Wire < other.Wire), skipAdvice)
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
