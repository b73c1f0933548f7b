package bridgetest

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// AddFollower returns a node that starts with the cache of another one.
func (n *Node) AddFollower(id bridge.NodeID, opts ...Option) *Node {
	f := n.raft.HeldNode(n.t, n.Kafka, id, opts...)
	f.Join(n.TakeSnapshot())
	if err := f.Ready(Context(n.t), "orders"); err != nil {
		n.t.Fatal(err)
	}
	return f
}

func (n *Node) TakeSnapshot() []byte {
	fg := n.raft.Group(0)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	b, err := n.Snapshot(0)
	if err != nil {
		n.t.Fatal(err)
	}
	return b
}

// Join adds a node to the group that restores the snapshot and then follows the log.
func (n *Node) Join(snapshot []byte) {
	n.t.Helper()
	n.JoinWithRecordKeys(snapshot, nil)
}

// JoinWithRecordKeys is Join for a snapshot that comes with record keys, as those of the newer builds do.
func (n *Node) JoinWithRecordKeys(snapshot, keys []byte) {
	n.t.Helper()
	fg := n.raft.Group(0)
	fg.mu.Lock()
	defer fg.mu.Unlock()
	fg.Applied[n.ID] = len(fg.Log)
	if err := n.Restore(0, snapshot, keys); err != nil {
		n.t.Fatal(err)
	}
	fg.held[n.ID] = false
}

// Resumes returns the values that a client with position p gets from n, or the verdict if it gets
// none.
func (n *Node) Resumes(p bridge.Position) (ledger.Onward, bool) {
	n.t.Helper()
	var o ledger.Onward
	var ok bool
	n.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) { o, ok = l.Epochs().Resolve(p) })
	return o, ok
}

// StartReplay starts a replay that ends when it has emitted this many records.
func (n *Node) StartReplay(from bridge.Offset, records int) *replayed {
	r := &replayed{Ended: make(chan error, 1)}
	go func() {
		r.Ended <- n.Replay(Context(n.t), Orders0, from, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			r.mu.Lock()
			defer r.mu.Unlock()
			for _, rec := range run.Records {
				r.Shown = append(r.Shown, fmt.Sprintf("%s@%d,%d", rec.Value, rec.Pos.Epoch, rec.Pos.Seqno))
			}
			if run.Gap != "" {
				r.Shown = append(r.Shown, fmt.Sprintf("GAP:%s@%d,%d", run.Gap, run.At.Epoch, run.At.Seqno))
			}
			r.At = run.At
			if len(r.Shown) >= records {
				return bridge.ErrStop
			}
			return nil
		})
	}()
	return r
}

func (n *Node) Head() (head bridge.Position) {
	n.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) { head = l.Head() })
	return head
}

// EmptyCache empties the cache, so that readers are served from Kafka.
func (n *Node) EmptyCache() {
	p := n.Replica.StartedPartition(Orders0)
	p.View(func(l *ledger.Ledger) { p.Log.Reset(l.Head()) })
}

func (n *Node) WantResolve(from bridge.Position, want bridge.Resolution) {
	n.t.Helper()
	got, err := n.Resolve(Context(n.t), Orders0, from)
	if err != nil || got != want {
		n.t.Errorf("resolve %v: %+v %v, want %+v", from, got, err, want)
	}
}

// StateOf returns the result of a query as key=value@epoch,seqno.
func (n *Node) StateOf(t *testing.T, q bridge.StateQuery) (out []string, head bridge.Position) {
	t.Helper()
	if q.Most == 0 {
		q.Most = 1000
	}
	s, err := n.State(Context(t), q)
	if err != nil {
		t.Fatal(err)
	}
	var last bridge.Position
	if err := s.Read(Context(t), nil, func(run bridge.Replayed) error {
		for _, r := range run.Records {
			if !r.Pos.After(last) || r.Pos.After(run.At) {
				t.Errorf("%v comes after %v, in a run to %v", r.Pos, last, run.At)
			}
			last = r.Pos
			out = append(out, fmt.Sprintf("%s=%s", r.Key, r.Value))
		}
		last = run.At
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if last != s.Head {
		t.Errorf("the last run ends at %v, not at the head %v", last, s.Head)
	}
	return out, s.Head
}
