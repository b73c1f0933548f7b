package replica_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/cache"
)

// A gatedReplayer continues a fill only when the test allows it.
type gatedReplayer struct {
	*Kafka
	entered chan struct{}
	gate    chan struct{}
}

func (g *gatedReplayer) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	return g.Kafka.Replay(ctx, r, func(f bridge.Fetched) error {
		g.entered <- struct{}{}
		select {
		case <-g.gate:
		case <-ctx.Done():
			return ctx.Err()
		}
		return emit(f)
	})
}

func gated(k *Kafka) *gatedReplayer {
	return &gatedReplayer{k, make(chan struct{}, 1000), make(chan struct{})}
}

// history returns a cluster that has read a few epochs, and its group's snapshot.
func history(t *testing.T, k *Kafka) (r *Raft, n *Node, snapshot []byte) {
	r = NewRaft()
	n = ReadNode(t, k, r, []string{"a", "b", "c"}, []string{"d", "e"})
	return r, n, n.TakeSnapshot()
}

func TestFillAtStart(t *testing.T) {
	k := NewKafka()
	k.Do(func() {
		k.Part(Orders0).Append(bridge.Record{Value: []byte("old"), Timestamp: time.Now().Add(-2 * time.Hour).UnixMilli()})
	})
	r, n1, snapshot := history(t, k)
	n2 := r.HeldNode(t, k, "n2")
	n2.Join(snapshot)
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	// The cache reaches back to the TTL, with the ledger's positions; older records come from
	// Kafka.
	n2.WantShown(Orders0, "a@1,2", "b@1,3", "c@1,4", "d@2,1", "e@2,2")
	if n2.Filled() != 0 {
		t.Error("a partition still waits for its fill")
	}
	n2.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.FromCache, At: At(1, 1), Filled: true})
	n2.WantResolve(At(1, 0), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 0, At: At(1, 0)})
	k.Write(Orders0, "", "f")
	n2.WantShown(Orders0, append(n1.Shown(Orders0)[1:5], "e@2,2", "f@2,3")...)
}

// A partition that changes during its fill is queued again, but only one worker fills it. Two
// workers made the cache panic.
func TestPartitionIsFilledOnce(t *testing.T) {
	k := NewKafka()
	r, _, snapshot := history(t, k)
	g := gated(k)
	n2 := r.HeldNode(t, k, "n2", func(c *bridge.Config) { c.Replayer = g })
	n2.Join(snapshot)
	<-g.entered
	over, cancel := context.WithCancel(Context(t))
	cancel()
	n2.Replica.Fills().Add(n2.Replica.StartedPartition(Orders0))
	n2.Replica.Fills().FillQueued(over) // as a second worker would; it must return at once
	if n2.Filled() != 1 || n2.Replica.Fills().Unfinished() != 1 {
		t.Error("two workers filled the partition")
	}
	close(g.gate)
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@2,1", "e@2,2")
}

// New readers wait for the fill. Records that arrive meanwhile follow its records, and none is missing.
func TestReadersWaitForFilling(t *testing.T) {
	k := NewKafka()
	r, n1, snapshot := history(t, k)
	g := gated(k)
	n2 := r.HeldNode(t, k, "n2", func(c *bridge.Config) { c.Replayer = g })
	n2.Join(snapshot)
	<-g.entered
	k.Write(Orders0, "", "f")
	n2.WantNext(Orders0, 6)
	n1.TakeLead()
	k.Write(Orders0, "", "g")
	n2.WantNext(Orders0, 7)
	if s := n2.Shown(Orders0); fmt.Sprint(s) != "[f@2,3 g@3,1]" || n2.Filled() != 1 {
		t.Fatalf("shown %v, %d waiting", s, n2.Filled())
	}
	short, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	var ue *bridge.UnavailableError
	if err := n2.Ready(short, "orders"); !errors.As(err, &ue) {
		t.Errorf("ready: %v", err)
	}
	close(g.gate)
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@2,1", "e@2,2", "f@2,3", "g@3,1")
}

// If Kafka loses records during a fill, the log of the cache starts after the loss.
func TestLossDuringFilling(t *testing.T) {
	k := NewKafka()
	r, n1, snapshot := history(t, k)
	g := gated(k)
	n2 := r.HeldNode(t, k, "n2", func(c *bridge.Config) { c.Replayer = g })
	n2.Join(snapshot)
	<-g.entered
	k.Write(Orders0, "", "f")
	n2.WantNext(Orders0, 6)
	k.Truncate(Orders0, 1)
	n1.WantNext(Orders0, 1)
	k.Write(Orders0, "", "B")
	n2.WantShown(Orders0, "B@3,1")
	close(g.gate)
	n2.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 1, At: At(3, 0), Reason: bridge.ReasonTruncated, LostFrom: At(1, 2), LostTo: At(2, 3)})
	n2.WantShown(Orders0, "B@3,1")
	// A node that starts after the loss is filled from there on.
	n3 := r.HeldNode(t, k, "n3")
	n3.Join(n1.TakeSnapshot())
	if err := n3.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	n3.WantShown(Orders0, "B@3,1")
}

// Kafka is unreachable when a node starts: the node gets ready without a fill, and serves older
// records from Kafka as soon as Kafka answers again.
func TestFillingGivenUp(t *testing.T) {
	k := NewKafka()
	r, _, snapshot := history(t, k)
	k.Do(func() { k.Away = true })
	n2 := r.HeldNode(t, k, "n2")
	n2.Join(snapshot)
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	k.Do(func() { k.Away = false })
	k.Write(Orders0, "", "f")
	n2.WantShown(Orders0, "f@2,3")
	n2.WantResolve(At(2, 2), bridge.Resolution{Verdict: bridge.FromCache, At: At(2, 2)})
	n2.WantResolve(At(1, 2), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 2, At: At(1, 2)})
	if got := Replay(t, n2.Bridge, Orders0, 2, 4); fmt.Sprint(got) != "[c@1,3 d@2,1 e@2,2 f@2,3]" {
		t.Errorf("replayed %v", got)
	}
}

// A running node that is too slow to follow the log restores a snapshot: its cache is not filled,
// and starts at the head.
func TestSnapshotOnARunningNode(t *testing.T) {
	k := NewKafka()
	r, n1, snapshot := history(t, k)
	n2 := r.HeldNode(t, k, "n2")
	n2.Join(snapshot)
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@2,1", "e@2,2")
	n2.Started()
	n2.Join(snapshot) // restoring it again changes nothing
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@2,1", "e@2,2")
	r.Hold(0, "n2", true)
	k.Write(Orders0, "", "f", "g")
	n1.WantNext(Orders0, 7)
	n2.Join(n1.TakeSnapshot())
	n2.WantShown(Orders0)
	k.Write(Orders0, "", "h")
	n2.WantShown(Orders0, "h@2,5")
	n2.WantResolve(At(2, 2), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 5, At: At(2, 2)})
}

// The node gets ready with the partition's share of half the budget, for the newest records. A deleted
// topic has no share.
func TestFillingWithinBudget(t *testing.T) {
	k := NewKafka()
	k.Do(func() {
		for i := range 2000 {
			k.Part(Orders0).Append(bridge.Record{Value: []byte(strings.Repeat("x", 1000) + fmt.Sprint(i))})
		}
	})
	r := NewRaft()
	n1 := r.AddNode(t, k, "n1")
	n1.TopicsChanged(TopicMap("deleted", 49, 2))
	n1.TakeLead()
	Eventually(t, func() bool { unbegun, _ := n1.Unbegun(); return unbegun == 0 }, func() string { return "some partitions have not started" })
	n1.TopicsChanged(TopicMap("orders", 1, 1))
	n1.WantNext(Orders0, 2000)
	store := cache.NewStore(cache.Config{Budget: 500 << 10})
	n2 := r.HeldNode(t, k, "n2", func(c *bridge.Config) { c.Cache = store })
	n2.Store = store
	n2.Join(n1.TakeSnapshot())
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	got := n2.Shown(Orders0)
	if len(got) < 200 || len(got) > 250 || !strings.HasSuffix(got[len(got)-1], "x1999@1,2000") {
		t.Fatalf("%d records, the last %.5s", len(got), got[len(got)-1])
	}
	if s := store.Stats(); s.Evicted > 100 {
		t.Errorf("%d records were evicted right after they were read", s.Evicted)
	}
}

// However many records arrive while a fill hangs, it continues, and no record is missing.
func TestFillOutlastsALongRaftLog(t *testing.T) {
	k := NewKafka()
	r, _, snapshot := history(t, k)
	g := gated(k)
	store := cache.NewStore(cache.Config{Budget: 256 << 20})
	n2 := r.HeldNode(t, k, "n2", func(c *bridge.Config) { c.Replayer = g; c.Cache = store })
	n2.Store = store
	n2.Join(snapshot)
	<-g.entered
	big := strings.Repeat("x", 4<<20)
	const bigs = 12
	for range bigs {
		k.Write(Orders0, "", big)
	}
	k.Write(Orders0, "", "last")
	n2.WantNext(Orders0, k.EndOf(Orders0))
	close(g.gate)
	if err := n2.Ready(Context(t), "orders"); err != nil {
		t.Fatal(err)
	}
	got := n2.Shown(Orders0)
	if len(got) != 5+bigs+1 || got[0] != "a@1,1" || got[len(got)-1] != fmt.Sprintf("last@2,%d", k.EndOf(Orders0)-3) {
		t.Errorf("%d records shown", len(got))
	}
}

func TestMetrics(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	m := new(CountMetrics)
	n := PublishNode(t, k, r, func(c *bridge.Config) { c.Metrics = m })
	MustPublish(t, n.Bridge, Pub("m", "a"))
	MustPublish(t, n.Bridge, Pub("m", "a"))
	n.WantNext(Orders0, 1)
	n.Depose()
	if m.Ingests.Load() != 1 || m.Publishes.Load() != 2 || m.LagsGone.Load() != 1 {
		t.Errorf("ingested %d, published %d, lag gone %d", m.Ingests.Load(), m.Publishes.Load(), m.LagsGone.Load())
	}
}

// A client's replay has one of a limited number of slots. It does not keep it while Kafka is
// unreachable.
func TestReplayEndsWhileKafkaIsUnreachable(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "", "a")
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 1)
	k.Do(func() { k.Away = true })
	select {
	case err := <-n.StartReplay(0, 1).Ended:
		if !errors.Is(err, ErrAway) {
			t.Errorf("the replay ended with %v", err)
		}
	case <-time.After(WaitTime):
		t.Error("the replay keeps waiting for Kafka")
	}
}
