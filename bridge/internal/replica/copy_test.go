package replica_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/cache"
)

// noReplay is a Kafka that must not be asked for records.
type noReplay struct{ t *testing.T }

func (k noReplay) Replay(context.Context, bridge.ReplayRange, func(bridge.Fetched) error) error {
	k.t.Error("Kafka was asked for records")
	return errors.New("not from here")
}

// A node that follows another one copies its cache, whether frames were made there or not, and does
// not ask Kafka.
func TestCacheIsCopied(t *testing.T) {
	k := NewKafka()
	r, n1, _ := history(t, k)
	r.Followed = n1.LocalCached
	for _, framed := range []bool{false, true} {
		n2 := n1.AddFollower(bridge.NodeID(fmt.Sprint("n2 ", framed)), func(c *bridge.Config) { c.Replayer = noReplay{t} })
		if !framed {
			if log, _ := n1.Store.Lookup("orders", 0); !slices.ContainsFunc(first(log.Copy(0, At(9, 9))), func(c cache.Copied) bool { return !c.Framed }) {
				t.Fatal("frames were made although nobody has read the records")
			}
		}
		want := n1.Shown(Orders0)
		n2.WantShown(Orders0, want...)
		k.Write(Orders0, "", "f")
		n1.WantNext(Orders0, k.EndOf(Orders0))
		n2.WantShown(Orders0, append(want, n1.Shown(Orders0)[len(want):]...)...)
	}
}

func first[A, B, C any](a A, _ B, _ C) A { return a }

// If a copy is interrupted, the node does not keep the copied part: it fills its cache from Kafka.
func TestCopyBreaksOff(t *testing.T) {
	k := NewKafka()
	r, n1, _ := history(t, k)
	for name, cached := range map[string]func(context.Context, bridge.TopicPartition, bridge.Position, func(bridge.CachedRun) error) error{
		"after a run": func(_ context.Context, _ bridge.TopicPartition, _ bridge.Position, emit func(bridge.CachedRun) error) error {
			return errors.Join(emit(cachedRun(n1, At(1, 0), At(1, 1), []byte{replica.KeptFrame, 'x', '\n'})), errors.New("broken"))
		},
		"before": func(context.Context, bridge.TopicPartition, bridge.Position, func(bridge.CachedRun) error) error {
			return bridge.ErrNotCached
		},
	} {
		r.Followed = cached
		n1.AddFollower(bridge.NodeID(name)).WantShown(Orders0, n1.Shown(Orders0)...)
	}
}

// If one partition cannot be copied, the others still are. But if the other node cannot serve
// copies, or has other settings, it is asked only once.
func TestCopyOfTheNextPartition(t *testing.T) {
	settings := errors.New("other settings")
	for failed, want := range map[error]int{bridge.ErrNotCached: 2, errors.New("broken"): 2, bridge.ErrNoCopies: 1, settings: 1} {
		r, asked := NewRaft(), 0
		r.Followed = func(_ context.Context, _ bridge.TopicPartition, _ bridge.Position, emit func(bridge.CachedRun) error) error {
			if asked++; failed == settings {
				return emit(bridge.CachedRun{})
			}
			return failed
		}
		n := r.AddNode(t, NewKafka(), "n1")
		for i := range int32(2) {
			p := n.Replica.Partition(0, bridge.TopicPartition{Topic: "orders", Partition: i}, true)
			p.ApplyAlone(&ledger.StartOp{TP: p.TP, Partitions: 2})
			if err := n.Replica.Fills().Copy(t.Context(), p); err == nil {
				t.Errorf("%v: copied", failed)
			}
		}
		if asked != want {
			t.Errorf("%v: asked %d times", failed, asked)
		}
	}
}

// The node does not keep the copied part either if Kafka has no more records for the cache: a
// client would continue from it to new records, and miss those in between.
func TestCopyBreaksOffAndAllIsOld(t *testing.T) {
	k := NewKafka()
	old := bridge.Record{Value: []byte("old"), Timestamp: time.Now().Add(-2 * time.Hour).UnixMilli()}
	k.Do(func() { k.Part(Orders0).Append(old); k.Part(Orders0).Append(old) })
	r := NewRaft()
	n1 := ReadNode(t, k, r)
	n1.TakeLead()
	n1.WantNext(Orders0, 2)
	r.Followed = func(_ context.Context, _ bridge.TopicPartition, _ bridge.Position, emit func(bridge.CachedRun) error) error {
		return errors.Join(emit(cachedRun(n1, At(1, 0), At(1, 1), []byte{replica.KeptFrame, 'x', '\n'})), errors.New("broken"))
	}
	n2 := n1.AddFollower("n2")
	if log, _ := n2.Store.Lookup("orders", 0); log.Bounds().Base != At(1, 2) {
		t.Errorf("the cache begins at %v", log.Bounds().Base)
	}
}

// If records leave the cache while they are copied, the copy has no hole in the middle.
func TestCopiedRecordsAreEvicted(t *testing.T) {
	k := NewKafka()
	r, n1, _ := history(t, k)
	r.Followed = func(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
		return errors.Join(
			emit(cachedRun(n1, At(1, 0), At(1, 1), []byte{replica.KeptFrame, 'x', '\n'})),
			emit(cachedRun(n1, At(1, 3), At(2, 1), []byte{replica.KeptFrame, 'y', '\n'})),
		)
	}
	n1.AddFollower("n2", func(c *bridge.Config) { c.Replayer = noReplay{t} }).WantShown(Orders0, "y")
}

// The copy has no hole at its end either if the last records leave before they are copied: a client
// would continue from there to new records.
func TestRestIsEvicted(t *testing.T) {
	for name, lose := range map[string]func(*Node, *replica.Partition){
		"evicted":    func(n *Node, _ *replica.Partition) { n.EmptyCache() },
		"begun anew": func(_ *Node, p *replica.Partition) { p.Forget() },
	} {
		k, r, runs := NewKafka(), NewRaft(), 0
		n1 := ReadNode(t, k, r, make([]string, 1500)) // more than one run copies
		p := n1.Replica.StartedPartition(Orders0)
		r.Followed = func(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
			return n1.LocalCached(ctx, tp, to, func(run bridge.CachedRun) error {
				if runs++; runs == 1 {
					defer lose(n1, p)
				}
				return emit(run)
			})
		}
		n2 := n1.AddFollower("n2")
		log, _ := n2.Store.Lookup("orders", 0)
		if b := log.Bounds(); runs == 0 || b.Head != At(1, 1500) || b.Base != b.Head && b.End-b.Start != 1500 {
			t.Errorf("%s: %d records follow on %v, up to %v", name, b.End-b.Start, b.Base, b.Head)
		}
	}
}

// A node does not copy records from a node with other settings, as during a restart of all nodes.
func TestOtherSettings(t *testing.T) {
	f, keys := NewSchemaRegistry("A"), func(c *bridge.Config) { c.Encoder = KeyEncoder{} }
	for name, c := range map[string]struct {
		key, value  string
		voter, edge Option
		topic, want string
	}{
		"subjects": {"o1", `{"customerId":42}`, WithMapping(t, "by=orders:${value.customer}/${key}"), WithMapping(t, "by=orders:${value.customerId}/${key}"), "by", "by/42/o1@1,1"},
		"formats":  {"o1", "v", func(*bridge.Config) {}, keys, "orders", "orders/o1@1,1"},
		"schemas":  {"o1", Written(1, "v"), WithSchemas(f), func(*bridge.Config) {}, "orders", Written(1, "v") + "@1,1"},
		"of keys":  {Written(1, "o1"), "v", WithSchemaKeys(f), keys, "orders", "orders/" + Written(1, "o1") + "@1,1"},
	} {
		t.Run(name, func(t *testing.T) {
			k, r := NewKafka(), NewRaft()
			k.Write(Orders0, c.key, c.value)
			n1 := r.AddNode(t, k, "n1", c.voter)
			n1.TopicsChanged(TopicMap("orders", 1, 1))
			n1.TakeLead()
			n1.WantNext(Orders0, 1)
			n1.Shown(Orders0) // makes the frames
			r.Followed = n1.LocalCached
			n1.AddFollower("n2", c.edge).WantShown(bridge.TopicPartition{Topic: c.topic, Partition: 0}, c.want)
		})
	}
}

// A value that the other node could not decode stays undecoded, whether or not this node can decode
// values.
func TestUnreadValueIsCopied(t *testing.T) {
	k := NewKafka()
	r, n1, _ := history(t, k)
	r.Followed = func(_ context.Context, _ bridge.TopicPartition, _ bridge.Position, emit func(bridge.CachedRun) error) error {
		return emit(cachedRun(n1, At(2, 1), At(2, 2), ledger.AppendKept(nil, &bridge.Record{Value: []byte("x")}, false)))
	}
	n1.AddFollower("n2").WantShown(Orders0, "x@2,2")
}

// A node refuses to copy from a cache that lacks the requested records.
func TestNotCached(t *testing.T) {
	k := NewKafka()
	_, n, _ := history(t, k)
	none := func(bridge.CachedRun) error { t.Error("a record was sent although the cache lacks some"); return nil }
	ask := func(what string, tp bridge.TopicPartition, to bridge.Position) {
		t.Helper()
		if err := n.LocalCached(Context(t), tp, to, none); !errors.Is(err, bridge.ErrNotCached) {
			t.Errorf("%s: %v", what, err)
		}
	}
	ask("no such partition", bridge.TopicPartition{Topic: "orders", Partition: 7}, At(1, 1))
	ask("later", Orders0, At(3, 1))
	n.EmptyCache()
	ask("it has left", Orders0, At(1, 1))
}

// cachedRun is one record as LocalCached returns it.
func cachedRun(n *Node, before, pos bridge.Position, kept []byte) bridge.CachedRun {
	return bridge.CachedRun{Settings: n.Replica.Cfg().Settings(), Arrived: time.Now().UnixMilli(), Before: before, Records: []cache.Record{{Pos: pos}}, Kept: [][]byte{kept}}
}
