package bridgetest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// A Raft is the log of every group, shared by the nodes of a test. An entry is committed as
// soon as the leader proposes it. Nodes that are held apply it later.
type Raft struct {
	mu     sync.Mutex
	groups map[bridge.GroupID]*Group
	nodes  map[bridge.NodeID]*Node
	// Refuse decides whether a proposal fails, and whether it is committed anyway. nil: never.
	Refuse func(g bridge.GroupID, ops []ledger.Op) (fail, commit bool)
	// If Counts is set, the log gets no numbers of epochs, like that of 0.1.0. Epochs then count from 1,
	// which is easier to read in tests. Unset it to test numbered epochs.
	Counts bool
	// Followed is LocalCached of the node that all others follow; nil: they follow none.
	Followed func(context.Context, bridge.TopicPartition, bridge.Position, func(bridge.CachedRun) error) error
	// KeyIndexOf is the node whose index of keys answers those that have none. It may be empty.
	KeyIndexOf bridge.NodeID
}

type Group struct {
	mu      sync.Mutex // held while applying
	Term    bridge.Term
	Leader  bridge.NodeID
	Log     []Entry
	Synced  int // how many entries of Log would survive a loss of power
	Applied map[bridge.NodeID]int
	held    map[bridge.NodeID]bool
}

type Entry struct {
	Term bridge.Term
	B    []byte
}

func NewRaft() *Raft {
	return &Raft{groups: make(map[bridge.GroupID]*Group), nodes: make(map[bridge.NodeID]*Node), Counts: true}
}

func (r *Raft) Group(g bridge.GroupID) *Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.groups[g] == nil {
		r.groups[g] = &Group{Applied: make(map[bridge.NodeID]int), held: make(map[bridge.NodeID]bool)}
	}
	return r.groups[g]
}

// catchUp applies the log on every node that is not held, and returns the leader's last result.
func (r *Raft) catchUp(g bridge.GroupID, fg *Group) (last any) {
	r.mu.Lock()
	nodes := make(map[bridge.NodeID]*Node, len(r.nodes))
	for id, n := range r.nodes {
		nodes[id] = n
	}
	r.mu.Unlock()
	for id, n := range nodes {
		for !fg.held[id] && fg.Applied[id] < len(fg.Log) {
			e := fg.Log[fg.Applied[id]]
			fg.Applied[id]++
			res := n.Apply(g, e.Term, uint64(fg.Applied[id]), e.B, time.Now())
			if id == fg.Leader {
				last = res
			}
		}
	}
	return last
}

// Hold keeps a node from applying entries until release.
func (r *Raft) Hold(g bridge.GroupID, id bridge.NodeID, held bool) {
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	fg.held[id] = held
	r.catchUp(g, fg)
}

func (r *Raft) Entries(g bridge.GroupID) (sizes []int) {
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	for _, e := range fg.Log {
		sizes = append(sizes, len(e.B))
	}
	return sizes
}

type settledFuture struct {
	res any
	err error
}

func (f settledFuture) Wait() (any, error) { return f.res, f.err }

// Replicator is the Raft of one node.
type Replicator struct {
	*Raft
	Node bridge.NodeID
}

func (r Replicator) Propose(g bridge.GroupID, entry []byte) bridge.Future {
	return r.propose(g, entry, true)
}

func (r Replicator) ProposeUnsynced(g bridge.GroupID, _ bridge.Term, entry []byte) bridge.Future {
	return r.propose(g, entry, false)
}

// SyncLogs does nothing, because no test of AfterPowerCut has a state on disk.
func (Replicator) SyncLogs() {}

// AfterPowerCut returns a Raft without nodes that has the synced entries of group 0, and then the entry of a recovery.
func (r *Raft) AfterPowerCut() *Raft {
	was, next := r.Group(0), NewRaft()
	was.mu.Lock()
	defer was.mu.Unlock()
	g := next.Group(0)
	next.Counts, g.Term = r.Counts, was.Term+1
	g.Log = append(slices.Clone(was.Log[:was.Synced]), Entry{g.Term, bridge.RecoveryEntry()})
	g.Synced = len(g.Log)
	return next
}

func (r Replicator) propose(g bridge.GroupID, entry []byte, isSynced bool) bridge.Future {
	ops, err := ledger.DecodeEntry(entry)
	if err != nil {
		panic(err)
	}
	r.mu.Lock()
	refuse, counts := r.Refuse, r.Counts
	r.mu.Unlock()
	if counts {
		entry = withoutNumbers(ops)
	}
	fail, commit := false, true
	if refuse != nil {
		fail, commit = refuse(g, ops)
	}
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	if fg.Leader != r.Node {
		return settledFuture{err: bridge.ErrNotCoordinator}
	}
	var res any
	if commit || !fail {
		fg.Log = append(fg.Log, Entry{fg.Term, entry})
		if isSynced {
			fg.Synced = len(fg.Log)
		}
		res = r.catchUp(g, fg)
	}
	if fail {
		return settledFuture{err: bridge.ErrNotCoordinator}
	}
	return settledFuture{res: res}
}

// withoutNumbers takes the numbers of epochs out of operations, and returns their entry.
func withoutNumbers(ops []ledger.Op) []byte {
	entry := ledger.NewEntry(ledger.EntrySlack)
	for _, op := range ops {
		switch o := op.(type) {
		case *ledger.StartOp:
			if len(o.Epochs) > 0 { // The number is the time at which the coordinator has made the operation.
				o.Epochs = ledger.SealAdopted(o.Epochs, NumberOrigin.Add(time.Duration(o.Number)*time.Millisecond))
			}
			o.Number = 0
		case *ledger.BatchOp:
			o.Number = 0
		case *ledger.ResetOp:
			o.Number = 0
		}
		entry = op.AppendTo(entry)
	}
	return entry
}

func (r Replicator) Barrier(ctx context.Context, g bridge.GroupID) error {
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	for committed := len(fg.Log); ; {
		switch {
		case fg.Leader != r.Node:
			return bridge.ErrNotCoordinator
		case fg.Applied[r.Node] >= committed:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		fg.mu.Unlock()
		time.Sleep(time.Millisecond)
		fg.mu.Lock()
	}
}

// Usurped makes another node the leader of the group. The old leader does not notice it and keeps
// its role.
func (r *Raft) Usurped(g bridge.GroupID, by bridge.NodeID) {
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	fg.Leader = by
}

func (Replicator) CaughtUp() (bool, []string) { return true, nil }

func (Replicator) HasCaughtUp(bridge.GroupID) bool { return true }

func (r Replicator) Leader(g bridge.GroupID) (bridge.NodeID, bool) {
	fg := r.Group(g)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	return fg.Leader, fg.Leader != ""
}

// Publish and the methods below call the other node directly, as bridge.Peers does over the
// network.
func (r Replicator) Publish(ctx context.Context, node bridge.NodeID, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	n := r.other(node)
	if n == nil {
		return bridge.PublishResult{}, bridge.ErrNotCoordinator
	}
	return n.LocalPublish(ctx, tp, req)
}

func (r Replicator) Head(ctx context.Context, node bridge.NodeID, tp bridge.TopicPartition) (bridge.Position, error) {
	n := r.other(node)
	if n == nil {
		return bridge.Position{}, bridge.ErrNotCoordinator
	}
	return n.LocalHead(ctx, tp)
}

func (r Replicator) Revoke(ctx context.Context, node bridge.NodeID, v bridge.Revocation) error {
	n := r.other(node)
	if n == nil {
		return bridge.ErrNotCoordinator
	}
	return n.LocalRevoke(ctx, v)
}

func (r Replicator) Cached(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
	if r.Followed == nil {
		return bridge.ErrNotCached
	}
	return r.Followed(ctx, tp, to, emit)
}

func (r Replicator) Status(context.Context, bridge.NodeID) (bridge.NodeStatus, error) {
	return bridge.NodeStatus{}, nil
}

// KeyOffsets asks the node that Raft.KeyIndexOf names.
func (r Replicator) KeyOffsets(ctx context.Context, q port.OffsetQuery) (port.KeyOffsets, error) {
	if r.KeyIndexOf == "" {
		return port.KeyOffsets{}, errors.ErrUnsupported
	}
	return r.other(r.KeyIndexOf).LocalKeyOffsets(ctx, q)
}

// These methods answer as peers that have no state and no time index.

func (Replicator) TimeIndexes(context.Context, bridge.TopicPartition) [][]byte { return nil }

func (Replicator) Index(context.Context, string, uint64, func([]byte) error) error {
	return bridge.ErrNoCopy
}

func (Replicator) Rows(context.Context, string, []bridge.RowsWanted, int) ([]bridge.RowsFound, error) {
	return nil, bridge.ErrNoCopy
}

func (Replicator) CompareSettings(context.Context, bridge.NodeID, bridge.StateSettings) (bridge.ComparedSettings, error) {
	return bridge.ComparedSettings{}, bridge.ErrNoCopy
}

func (Replicator) EndOffsets(context.Context, bridge.NodeID, string) (port.EndOffsets, error) {
	return port.EndOffsets{}, bridge.ErrNoCopy
}

func (r Replicator) other(id bridge.NodeID) *Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nodes[id]
}

// HeldNode returns a node that applies nothing yet.
func (r *Raft) HeldNode(t *testing.T, k *Kafka, id bridge.NodeID, opts ...Option) *Node {
	fg := r.Group(0)
	fg.mu.Lock()
	fg.held[id] = true
	fg.mu.Unlock()
	n := r.AddNode(t, k, id, opts...)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	return n
}

// Join restores the snapshot of another node on a node that was held. From then on the node applies
// all entries.
func (r *Raft) Join(t *testing.T, n, from *Node) {
	fg := r.Group(0)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	snapshot, err := from.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Restore(0, snapshot, nil); err != nil {
		t.Fatal(err)
	}
	fg.Applied[n.ID], fg.held[n.ID] = len(fg.Log), false
}

// Locked calls do while nothing else uses the fields.
func (r *Raft) Locked(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

// Locked calls do while nothing else uses the fields.
func (g *Group) Locked(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	do()
}
