package bridge_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/printed"
)

// A failingReplayer emits the first part of a replay, as far as fails says, and then fails.
type failingReplayer struct {
	bridge.Replayer
	fails func() (after int, err error)
}

func (r failingReplayer) Replay(ctx context.Context, what bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	after, err := r.fails()
	if err == nil {
		return r.Replayer.Replay(ctx, what, emit)
	}
	if err := r.Replayer.Replay(ctx, what, func(f bridge.Fetched) error {
		if after--; after < 0 {
			return err
		}
		return emit(f)
	}); err != nil {
		return err
	}
	return nil
}

// midScanOf returns a midScan by a coordinator whose ledger was adopted from a commit and continues
// at next.
func midScanOf(k *Kafka, replayer bridge.Replayer, commit, next bridge.Offset, leaders ledger.LeaderList) *bridge.MidScan {
	b := bridge.New(bridge.Config{Groups: 1, Replicator: Replicator{}, Peers: Replicator{}, Offsets: k, Replayer: replayer, Log: NoLog})
	b.TopicsChanged(TopicMap("orders", 1, 1))
	return b.NewMidScan(ledger.StartOp{TP: Orders0, Topic: bridge.TopicID{1}, Epochs: ledger.EpochList{{Epoch: 1, First: 0, End: next}}, First: commit, Leaders: leaders})
}

// Whatever Kafka has and however often reading fails: the scan finds the ids that a ledger would
// have after reading the records around the commit.
func TestRecallAgainstTwin(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := NewKafka()
		p := k.Part(Orders0)
		commit := bridge.Offset(rapid.IntRange(0, 3*bridge.MidScanBefore).Draw(t, "commit"))
		next := commit + bridge.Offset(rapid.IntRange(0, bridge.MidScanAfter+9).Draw(t, "behind"))
		near := []bridge.Offset{0, commit - bridge.MidScanBefore, commit, next, commit + bridge.MidScanAfter}
		offsets := map[bridge.Offset]bool{}
		for range rapid.IntRange(0, 40).Draw(t, "records") {
			o := rapid.SampledFrom(near).Draw(t, "near") + bridge.Offset(rapid.IntRange(-4, 4).Draw(t, "by"))
			if o >= 0 {
				offsets[o] = true
			}
		}
		if rapid.IntRange(0, 9).Draw(t, "many") == 0 {
			for o := max(0, commit-ledger.MidWindowSize); o < commit+100; o++ {
				offsets[o] = true
			}
		}
		for o := range offsets {
			mid := rapid.SampledFrom([]string{"", "a", "b", fmt.Sprint(o)}).Draw(t, "mid")
			p.Records = append(p.Records, MidRecord(o, "u", mid))
		}
		slices.SortFunc(p.Records, func(a, b bridge.Record) int { return int(a.Offset - b.Offset) })
		p.End = max(0, next-bridge.Offset(rapid.IntRange(0, 2).Draw(t, "cut off"))) // a log may have been truncated
		for len(p.Records) > 0 {
			last := p.Records[len(p.Records)-1].Offset
			if last < p.End || rapid.Bool().Draw(t, "longer") {
				p.End = max(p.End, last+1)
				break
			}
			p.Records = p.Records[:len(p.Records)-1]
		}
		p.Start = min(p.End, bridge.Offset(rapid.SampledFrom([]int{0, 0, int(commit), int(next)}).Draw(t, "evicted")))
		p.Records = slices.DeleteFunc(p.Records, func(r bridge.Record) bool { return r.Offset < p.Start })

		r := midScanOf(k, failingReplayer{k, func() (int, error) {
			return rapid.IntRange(0, 5).Draw(t, "goes well"), rapid.SampledFrom([]error{nil, ErrAway}).Draw(t, "fails")
		}}, commit, next, nil)
		for tries := 0; ; tries++ {
			if err := r.Read(context.Background()); err == nil {
				break
			} else if tries == 10_000 {
				t.Fatalf("the scan does not end: %v", err)
			}
		}
		var mids []twinMid
		var dropped []bridge.Offset
		for _, rec := range p.Records {
			id, has := twinID(rec)
			switch {
			case !has || rec.Offset < commit-bridge.MidScanBefore || rec.Offset >= min(next, commit+bridge.MidScanAfter):
			case slices.ContainsFunc(mids, func(m twinMid) bool { return m.id == id }):
				dropped = append(dropped, rec.Offset)
			default:
				mids = lastOf(append(mids, twinMid{id, rec.Offset}), ledger.MidWindowSize)
			}
		}
		got := r.Found().Mids
		if len(got) != len(mids) || !slices.Equal(r.Found().Dropped, lastOf(dropped, maxDropped)) {
			t.Fatalf("%d ids, repeats %v; want %d, %v", len(got), r.Found().Dropped, len(mids), dropped)
		}
		for i, m := range got {
			if m.Offset != mids[i].off {
				t.Fatalf("id %d is that of offset %d, want %d", i, m.Offset, mids[i].off)
			}
		}
	})
}

// Records that replaced lost ones do not count; the coordinator reads them later.
func TestRecallOfATruncatedLog(t *testing.T) {
	k := NewKafka()
	k.Elect(Orders0, 0)
	k.Do(func() { k.Part(Orders0).Append(MidRecord(0, "u", "a")) })
	k.Elect(Orders0, 1)
	k.Do(func() { k.Part(Orders0).Append(MidRecord(0, "u", "b")) })
	r := midScanOf(k, k, 2, 2, ledger.LeaderList{{Leader: 0, First: 0}})
	if err := r.Read(Context(t)); err != nil || len(r.Found().Mids) != 1 || r.Found().Mids[0].Offset != 0 {
		t.Errorf("%v, ids %v", err, r.Found().Mids)
	}
}

// A batch that cannot be read does not block the partition for ever.
func TestRecallOfABrokenBatch(t *testing.T) {
	k := NewKafka()
	for range 9 {
		k.Do(func() { k.Part(Orders0).Append(MidRecord(0, "u", fmt.Sprint(k.Part(Orders0).End))) })
	}
	broken := errors.New("broken batch")
	after := 1
	r := midScanOf(k, failingReplayer{k, func() (int, error) { return after, broken }}, 9, 9, nil)
	if err := r.Read(Context(t)); !errors.Is(err, broken) || r.At() != 3 {
		t.Fatalf("%v at %d", err, r.At())
	}
	after = 0
	if err := r.Read(Context(t)); err == nil {
		t.Fatal("the scan gave up at the first error")
	}
	r.SetStuck(time.Now().Add(-bridge.MidScanRetryTimeout - time.Second))
	if err := r.Read(Context(t)); err != nil || len(r.Found().Mids) != 3 {
		t.Fatalf("%v, ids %v", err, r.Found().Mids)
	}
}

// midsDead returns the Kafka of a cluster that wrote publishes, some after its last commit, and
// died. Other producers continued to write. It also returns the offset of each publish.
func midsDead(t *testing.T) (*Kafka, map[string]bridge.Offset) {
	k := NewKafka()
	n := PublishNode(t, k, NewRaft())
	where := map[string]bridge.Offset{}
	for i := range 8 {
		mid := fmt.Sprint("m", i)
		where[mid] = MustPublish(t, n.Bridge, Pub(mid, mid)).Offset
		n.WantNext(Orders0, k.EndOf(Orders0))
		if i == 4 {
			late := MidRecord(0, "u", "m2") // of a coordinator that had died
			late.Value = []byte("m2")
			k.Do(func() { k.Part(Orders0).Append(late) })
			n.WantNext(Orders0, k.EndOf(Orders0))
			k.Commit(n)
		}
	}
	n.Depose()
	k.Write(Orders0, "", make([]string, 2*ledger.MidWindowSize)...)
	return k, where
}

// repeated publishes everything again and expects the same results.
func repeated(t *testing.T, n *Node, where map[string]bridge.Offset) {
	t.Helper()
	for mid, o := range where {
		if again := MustPublish(t, n.Bridge, Pub(mid, mid)); !again.Duplicate || again.Offset != o || again.Pos != At(1, bridge.Seqno(o)+1) {
			t.Errorf("%s was written at %d, and again: %+v", mid, o, again)
		}
	}
}

// All disks are lost, and clients repeat their publishes. Each used to be written and delivered
// again (`make faults SCENARIO=kill-all-wiped`).
func TestPublishRepeatedAfterEveryDiskLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, where := midsDead(t)
		writes, r := k.Writes, NewRaft()
		n1, n2 := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2")
		for _, n := range []*Node{n1, n2} {
			n.TopicsChanged(TopicMap("orders", 1, 1))
		}
		n1.TakeLead()
		repeated(t, n1, where)
		repeated(t, n2, where) // forwarded
		for _, n := range []*Node{n1, n2} {
			Eventually(t, func() bool { return n.Filled() == 0 && len(n.Shown(Orders0)) == 8+2*ledger.MidWindowSize }, func() string {
				return fmt.Sprintf("node %s shows %d records", n.ID, len(n.Shown(Orders0)))
			})
			n.EmptyCache()
			if got := Replay(t, n.Bridge, Orders0, 0, 8); got[7] != "m7@1,9" {
				t.Errorf("from Kafka: %v", got)
			}
		}
		n2.TakeLead()
		repeated(t, n2, where)
		k.CommitAlways(t, n2)
		n2.WantNext(Orders0, k.EndOf(Orders0))
		repeated(t, n1, where)
		if k.Writes != writes {
			t.Errorf("%d written again", k.Writes-writes)
		}
		if again := MustPublish(t, n1.Bridge, Pub("new", "new")); again.Duplicate {
			t.Errorf("%+v", again)
		}
	})
}

// A shutReplayer waits before it reads until the test opens it.
type shutReplayer struct {
	bridge.Replayer
	open, asked chan struct{}
}

func newShutReplayer(k *Kafka) shutReplayer {
	return shutReplayer{k, make(chan struct{}), make(chan struct{}, 100)}
}

func (r shutReplayer) Replay(ctx context.Context, what bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	r.asked <- struct{}{}
	select {
	case <-r.open:
		return r.Replayer.Replay(ctx, what, emit)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Before the ids are restored no publish is accepted, and nothing is read or committed. A
// coordinator that dies then leaves all of it to the next one. The same holds if an older build has
// started the ledger without the ids.
func TestPublishWaitsForTheRecall(t *testing.T) {
	for name, older := range map[string]bool{"not started": false, "started by an older build": true} {
		t.Run(name, func(t *testing.T) { publishWaitsForTheMidScan(t, older) })
	}
}

func publishWaitsForTheMidScan(t *testing.T, older bool) {
	synctest.Test(t, func(t *testing.T) {
		k, where := midsDead(t)
		writes, r, gate := k.Writes, NewRaft(), newShutReplayer(k)
		n1, n2 := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Replayer = gate }), r.AddNode(t, k, "n2")
		for _, n := range []*Node{n1, n2} {
			n.TopicsChanged(TopicMap("orders", 1, 1))
		}
		if older {
			o, _, err := ledger.ParseMetadata(k.Commits[Orders0].Metadata, k.Commits[Orders0].Offset)
			if err != nil {
				t.Fatal(err)
			}
			o.TP, o.Partitions, o.Epochs[len(o.Epochs)-1].End = Orders0, 1, k.EndOf(Orders0)
			r.Group(0).Log = []Entry{{Term: 1, B: EncodeOps([]ledger.Op{&o})}}
		}
		n1.TakeLead()
		if <-gate.asked; older { // the scan, and the fill
			<-gate.asked
		}
		k.CommitAlways(t, n1)
		ctx, cancel := context.WithTimeout(Context(t), 50*time.Millisecond)
		defer cancel()
		var ue *bridge.UnavailableError
		if res, err := n1.Publish(ctx, Pub("m7", "m7")); !errors.As(err, &ue) || ue.RetryAfter <= 0 {
			t.Errorf("%+v %v", res, err)
		}
		if c, starts := n1.Commits(), n1.Feed.StartsOf(Orders0); len(c) > 0 || len(starts) > 0 {
			t.Errorf("commits %v, reads from %v", c, starts)
		}
		n2.TakeLead()
		repeated(t, n2, where)
		if k.Writes != writes {
			t.Errorf("%d written again", k.Writes-writes)
		}
		if err := n2.Ready(Context(t), "orders"); err != nil || len(n2.Shown(Orders0)) != 8+2*ledger.MidWindowSize {
			t.Errorf("%d records in the cache, %v", len(n2.Shown(Orders0)), err)
		}
		// n1 coordinates again when the ledger has the ids: it need not read them again, and may
		// not. Only a retry reads Kafka, for the key of its record.
		n1.TakeLead()
		MustPublish(t, n1.Bridge, Pub("unused", "v"))
		close(gate.open)
		repeated(t, n1, where)
		n1.WantNext(Orders0, k.EndOf(Orders0))
	})
}

// All disks are lost, and Kafka has a publish twice. The coordinator is slow to read the ids, while
// another node fills its cache at once. That node used to serve both copies until it had the ids,
// from its cache and from Kafka.
func TestNoSecondCopyDuringTheRecall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, _ := midsDead(t)
		r, gate := NewRaft(), newShutReplayer(k)
		n1, n2 := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Replayer = gate }), r.AddNode(t, k, "n2")
		for _, n := range []*Node{n1, n2} {
			n.TopicsChanged(TopicMap("orders", 1, 1))
		}
		n1.TakeLead()
		time.AfterFunc(time.Second, func() { close(gate.open) })
		if err := n2.Ready(Context(t), "orders"); err != nil {
			t.Fatal(err)
		}
		want := []string{"m0@1,1", "m1@1,2", "m2@1,3", "m3@1,4", "m4@1,5", "m5@1,7"}
		if got := n2.Shown(Orders0)[:len(want)]; !slices.Equal(got, want) {
			t.Errorf("from the cache: %v", got)
		}
		if got := Replay(t, n2.Bridge, Orders0, 0, len(want))[:len(want)]; !slices.Equal(got, want) {
			t.Errorf("from Kafka: %v", got)
		}
	})
}

// A node may be slow between two operations of an entry. Its fill must not begin there.
func TestFillBeginsAfterTheRecall(t *testing.T) {
	k := NewKafka()
	b := bridge.New(bridge.Config{Groups: 1, Cache: cache.NewStore(cache.Config{}), Encoder: Encoder{}, Offsets: k, Replayer: k, Log: NoLog})
	b.OnTopics(func() { // it is called right after a fill was queued
		b.Replica().StartedPartition(Orders0).View(func(l *ledger.Ledger) {
			if !l.IsDropped(1) {
				t.Error("the fill may begin before the repeats are known")
			}
		})
	})
	b.Apply(0, 1, 1, EncodeOps([]ledger.Op{
		&ledger.StartOp{TP: Orders0, Epochs: ledger.EpochList{{Epoch: 1, First: 0, End: 2}}, First: 2},
		&ledger.RestoreMidsOp{TP: Orders0, Next: 2, Mids: []ledger.MidEntry{{Offset: 0}}, Dropped: []bridge.Offset{1}},
	}), time.Now())
	if b.Filled() != 1 {
		t.Error("no fill is due")
	}
}

// Kafka cannot be read for a while.
func TestRecallIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, where := midsDead(t)
		tries := make(chan struct{}, 100)
		n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) {
			c.Replayer = failingReplayer{k, func() (int, error) {
				select {
				case tries <- struct{}{}:
				default:
				}
				if len(tries) < 5 {
					return 2, ErrAway
				}
				return 0, nil
			}}
		})
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		repeated(t, n, where)
	})
}

// Retention has deleted the first records, so the search begins again at the log's start. That is no failure.
func TestRecallAfterRetentionDoesNotWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, where := midsDead(t)
		k.Evict(Orders0, 1)
		delete(where, "m0")
		logs := &printed.Text{}
		n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Log = zerolog.New(logs) })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		repeated(t, n, where)
		if logs.Count("cannot start to read") > 0 {
			t.Error(logs)
		}
	})
}

// If clients may not publish to a topic, its message ids are not restored.
func TestNoRecallWithoutPublishing(t *testing.T) {
	k, _ := midsDead(t)
	n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Replayer = newShutReplayer(k) })
	topics := TopicMap("orders", 1, 1)
	m := topics["orders"]
	m.Publish = false
	topics["orders"] = m
	n.TopicsChanged(topics)
	n.TakeLead()
	k.CommitAlways(t, n)
	n.WantNext(Orders0, k.EndOf(Orders0))
	k.Write(Orders0, "", "read")
	n.WantNext(Orders0, k.EndOf(Orders0))
}
