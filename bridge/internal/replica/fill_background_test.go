package replica_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/cache"
)

// A restart has a leader that has read some partitions of the topic orders, and starts other nodes from its snapshot.
type restart struct {
	t          *testing.T
	kafka      *Kafka
	raft       *Raft
	leader     *Node
	partitions int32
	fetched    atomic.Int64 // This counts the records that the other nodes have fetched.
	// beforeFetch is called before they get records from an offset on. It may be nil.
	beforeFetch func(context.Context, bridge.Offset) error
}

func ordersPart(i int32) bridge.TopicPartition {
	return bridge.TopicPartition{Topic: "orders", Partition: i}
}

func newRestart(t *testing.T, partitions int32) *restart {
	return &restart{t: t, kafka: NewKafka(), raft: NewRaft(), partitions: partitions}
}

func incompressible(int) string {
	var text []byte
	for len(text) < 1000 {
		text = append(text, byte(128+rand.IntN(128)), byte(rand.IntN(128)))
	}
	return string(text)
}

func compressible(i int) string { return strings.Repeat("x", 1000) + fmt.Sprint(i) }

// write appends n records to a partition, evenly over the time from one age to another.
func (r *restart) write(partition int32, n int, oldest, newest time.Duration, value func(int) string) {
	r.kafka.Do(func() {
		for i := range n {
			age := oldest - (oldest-newest)*time.Duration(i)/time.Duration(n)
			r.kafka.Part(ordersPart(partition)).Append(bridge.Record{
				Key: fmt.Append(nil, i%10), Value: []byte(value(i)), Timestamp: time.Now().Add(-age).UnixMilli(),
			})
		}
	})
}

func (r *restart) Replay(ctx context.Context, wanted bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	return r.kafka.Replay(ctx, wanted, func(f bridge.Fetched) error {
		if r.beforeFetch != nil {
			if err := r.beforeFetch(ctx, f.From); err != nil {
				return err
			}
		}
		r.fetched.Add(int64(len(f.Records)))
		return emit(f)
	})
}

// start returns a node with a cache of an hour as soon as it admits readers. It does not fill in the background yet.
func (r *restart) start(budget int64, opts ...Option) *Node {
	topics := TopicMap("orders", r.partitions, 1)
	if r.leader == nil {
		r.leader = r.raft.AddNode(r.t, r.kafka, "leader")
		r.leader.TopicsChanged(topics)
		r.leader.TakeLead()
		for i := range r.partitions {
			r.leader.WantNext(ordersPart(i), r.kafka.EndOf(ordersPart(i)))
		}
	}
	store := cache.NewStore(cache.Config{Budget: budget, TTL: time.Hour})
	opts = append(opts, func(c *bridge.Config) { c.Cache, c.Replayer = store, r })
	n := r.raft.HeldNode(r.t, r.kafka, bridge.NodeID(fmt.Sprint("n", budget)), opts...)
	n.Store = store
	n.TopicsChanged(topics)
	n.Join(r.leader.TakeSnapshot())
	for i := range r.partitions {
		<-n.Replica.StartedPartition(ordersPart(i)).Ready()
	}
	return n
}

// finishFill lets a node fill in the background, in virtual time, and returns how far back its cache then reaches.
func finishFill(t *testing.T, n *Node) time.Duration {
	t.Helper()
	n.Started()
	for deadline := time.Now().Add(30 * time.Minute); time.Now().Before(deadline); time.Sleep(time.Second) {
		synctest.Wait()
		if reach, filling, _ := n.CacheReach(); filling == 0 {
			return reach
		}
	}
	t.Fatal("the fill does not end")
	return 0
}

// wantNewest checks that a node has at least so many records of a partition, and that they are the leader's newest.
func (r *restart) wantNewest(n *Node, partition int32, atLeast int) int {
	r.t.Helper()
	got, all := n.Shown(ordersPart(partition)), r.leader.Shown(ordersPart(partition))
	if len(got) < atLeast || len(got) > len(all) || !slices.Equal(got, all[len(all)-len(got):]) {
		r.t.Fatalf("partition %d has %d records, want at least the newest %d of %d", partition, len(got), atLeast, len(all))
	}
	return len(got)
}

// The budget was divided by all partitions, so a busy one among empty ones got back only a small part of its records.
// Now all go back to about the same time, the budget is used, and little is fetched in vain.
func TestPartitionsAreFilledToTheSameTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budget = 4 << 20
		r := newRestart(t, 20)
		r.write(0, 6000, 50*time.Minute, 0, incompressible)
		r.write(1, 1500, 50*time.Minute, 0, incompressible)
		n := r.start(budget)
		if got := r.wantNewest(n, 0, 64); got > 100 {
			t.Errorf("readers have waited for %d records", got)
		}
		reach := finishFill(t, n)
		busy, quiet := r.wantNewest(n, 0, 2500), r.wantNewest(n, 1, 600)
		if st := n.Store.Stats(); st.Bytes < budget*9/10 || r.fetched.Load() > st.Records*11/10 {
			t.Errorf("the node has fetched %d records, and has %+v", r.fetched.Load(), st)
		}
		complete := 50 * time.Minute * time.Duration(min(busy, 4*quiet)) / 6000
		if reach > complete+time.Minute || reach < complete-2*time.Minute {
			t.Errorf("the cache is said to reach back %v, but has all records of %v", reach, complete)
		}
	})
}

// Records count with their packed size. These need three times the budget as they are.
func TestFillCountsPackedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 100, 3*time.Hour, 2*time.Hour, compressible)
		r.write(0, 12000, 50*time.Minute, 2*time.Minute, compressible)
		n := r.start(4 << 20)
		reach := finishFill(t, n)
		if got := r.wantNewest(n, 0, 12000); got != 12000 || reach.Round(time.Minute) != 50*time.Minute {
			t.Errorf("the cache has %d records, and reaches back %v", got, reach)
		}
	})
}

// A Raft log that is applied faster than the store packs it must not evict records that fit once they are packed.
func TestLongRaftLogIsPacked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 50, 10*time.Minute, 0, compressible)
		n := r.start(4 << 20)
		p := n.Replica.StartedPartition(Orders0)
		for next := bridge.Offset(50); next < 10_050; next += 100 {
			op := &ledger.BatchOp{TP: Orders0, From: next, Next: next + 100}
			for o := next; o < next+100; o++ {
				op.Records = append(op.Records, bridge.Record{Offset: o, Value: []byte(compressible(int(o)))})
			}
			n.Apply(0, p.Ledger().Term(), 1, EncodeOps([]ledger.Op{op}), time.Now().Add(-5*time.Minute))
		}
		if st := n.Store.Stats(); st.Records != 10_050 {
			t.Errorf("the cache has %+v", st)
		}
	})
}

// A fill that had not ended after a minute was discarded. Now only the readers' wait ends then.
func TestSlowFillContinuesWhenReadersAreAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		r.kafka.Do(func() { r.kafka.Slow = time.Second })
		n := r.start(64 << 20)
		if _, filling, _ := n.CacheReach(); filling != 1 || r.wantNewest(n, 0, 64) == 600 {
			t.Fatal("readers have waited for the whole fill")
		}
		r.kafka.Write(Orders0, "", "new")
		n.WantShownLast(Orders0, "new@1,601")
		finishFill(t, n)
		r.wantNewest(n, 0, 601)
		if r.fetched.Load() != 600 {
			t.Errorf("%d records were fetched", r.fetched.Load())
		}
	})
}

func TestFillIsTriedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		failures, want int
		fail           func(context.Context) error
	}{
		"errors":   {3, 600, func(context.Context) error { return ErrAway }},
		"silence":  {2, 600, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }},
		"for good": {1000, 64, func(context.Context) error { return ErrAway }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRestart(t, 1)
				r.write(0, 600, 10*time.Minute, 0, compressible)
				r.beforeFetch = func(ctx context.Context, from bridge.Offset) error {
					if from >= 600-64 || c.failures == 0 {
						return nil
					}
					c.failures--
					return c.fail(ctx)
				}
				began := time.Now()
				n := r.start(64 << 20)
				reach := finishFill(t, n)
				if got := r.wantNewest(n, 0, c.want); reach > time.Since(began)+time.Duration(got)*time.Second {
					t.Errorf("%d records are said to reach back %v", got, reach)
				}
			})
		})
	}
}

// The steps begin with the newest records. If these are backdated beyond the TTL, those before them still count.
func TestBackdatedRecordsDoNotEndTheFill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 100, 20*time.Minute, 10*time.Minute, compressible)
		r.write(0, 100, 48*time.Hour, 48*time.Hour, compressible)
		n := r.start(64 << 20)
		finishFill(t, n)
		r.wantNewest(n, 0, 200)
		// No record stays longer than the TTL after the largest timestamp up to it.
		time.Sleep(50 * time.Minute)
		n.Store.Sweep()
		if got := n.Shown(Orders0); len(got) != 0 {
			t.Errorf("%d records have outlived the TTL", len(got))
		}
	})
}

// The records after one that Kafka can no longer deliver stay in the cache. A replay reports the gap.
func TestFillEndsAtAnUnreadableRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 20)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		n := r.start(2 << 20)
		r.kafka.Damage(Orders0, 299, true)
		reach := finishFill(t, n)
		if got := r.wantNewest(n, 0, 300); got != 300 || reach > 6*time.Minute {
			t.Errorf("the cache has %d records, and reaches back %v", got, reach)
		}
	})
}

// After a truncation, the offsets that a fill has not read yet may have other records.
func TestLossEndsABackgroundFill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 20)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		n := r.start(2 << 20)
		had := n.Shown(Orders0)
		r.kafka.Truncate(Orders0, 100)
		n.WantNext(Orders0, 100)
		for range 500 {
			r.kafka.Write(Orders0, "", "other")
		}
		n.WantNext(Orders0, 600)
		finishFill(t, n)
		got := n.Shown(Orders0)
		if len(got) != len(had)+501 || got[0] != had[0] || !strings.HasPrefix(got[len(had)], "GAP:truncated") {
			t.Errorf("the log had %d entries, and has %d", len(had), len(got))
		}
	})
}

func TestFillEndsWhenItsTopicIsNoLongerExposed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 20)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		n := r.start(2 << 20)
		had := r.fetched.Load()
		n.TopicsChanged(nil)
		n.Started()
		synctest.Wait()
		if r.fetched.Load() != had || n.Replica.Fills().Unfinished() != 0 {
			t.Errorf("%d more records were fetched", r.fetched.Load()-had)
		}
	})
}

// The bubble fails if a goroutine stays.
func TestStopDuringABackgroundFill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 20)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		r.beforeFetch = func(ctx context.Context, from bridge.Offset) error {
			if from > 510 && from < 520 {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		n := r.start(2 << 20)
		n.Started()
		synctest.Wait()
		if n.Store.Stats().Records <= int64(len(n.Shown(Orders0))) {
			t.Fatal("no step is under way")
		}
		n.Stop()
		if got := r.wantNewest(n, 0, 64); n.Store.Stats().Records != int64(got) {
			t.Errorf("the store keeps the records of the interrupted step: %+v", n.Store.Stats())
		}
	})
}

// In a rolling restart an edge may copy from a voter that has not finished its own fill.
func TestKafkaSuppliesWhatACopyLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 20)
		r.write(0, 600, 10*time.Minute, 0, compressible)
		voter := r.start(2 << 20)
		copied := r.wantNewest(voter, 0, 64)
		r.raft.Followed = voter.LocalCached
		r.fetched.Store(0)
		edge := r.start(4 << 20)
		finishFill(t, edge)
		r.wantNewest(edge, 0, 600)
		if got := r.fetched.Load(); got != int64(600-copied) {
			t.Errorf("the edge has copied %d records, and fetched %d", copied, got)
		}
	})
}

// An edge with a smaller cache than its voter's gets the newest records.
func TestCopyIntoASmallerCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 4000, 10*time.Minute, 0, incompressible)
		r.raft.Followed = r.start(64 << 20).LocalCached
		r.fetched.Store(0)
		edge := r.start(2 << 20)
		finishFill(t, edge)
		r.wantNewest(edge, 0, 1600)
		if got := r.fetched.Load(); got != 0 {
			t.Errorf("the edge has fetched %d records", got)
		}
	})
}

// The steps go backwards, and still count each record that a mapping leaves out once.
func TestMappingIsFilledInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestart(t, 1)
		r.write(0, 600, 10*time.Minute, 0, func(i int) string {
			if i%100 == 0 {
				return `{}`
			}
			return fmt.Sprintf(`{"customer":%d}`, i)
		})
		n := r.start(64<<20, WithMapping(t, "by=orders:${value.customer}/${key}"))
		finishFill(t, n)
		got, omitted := n.Shown(bridge.TopicPartition{Topic: "by"}), n.Replica.Unlisted()["by"]
		if len(got) != 594 || len(omitted) != 1 || omitted[0].Records != 6 {
			t.Errorf("the mapping has %d records, and has left out %+v", len(got), omitted)
		}
	})
}
