package replica_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

var orders1 = bridge.TopicPartition{Topic: "orders", Partition: 1}

// A topic gets a second partition. The first one notes this in the log, and the node restarts
// before it has started the second. The second partition must be read from its first record,
// because it was added while the cluster was running. The note used to look as if there had always
// been two partitions, so the start policy (latest) skipped records.
func TestNewPartitionAfterARestart(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	k.Commit(n)
	n.Apply(0, 1, 99, EncodeOps([]ledger.Op{&ledger.NoteOp{TP: Orders0, Partitions: 2, Scattered: true}}), time.Now())
	snapshot := n.TakeSnapshot()
	n.Depose()
	k.Write(orders1, "", "first")

	again := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	if err := again.Restore(0, snapshot, nil); err != nil {
		t.Fatal(err)
	}
	k.Do(func() { clear(k.Commits) })
	again.TopicsChanged(TopicMap("orders", 2, 1))
	again.TakeLead()
	again.WantShown(orders1, "first@1,1")
	if n := again.PartitionsAtStart("orders"); n != 1 {
		t.Errorf("the topic started with %d partitions", n)
	}
}

// The same, but this node does not know the first partition, which is in another group. The commits
// of the consumer group say how many partitions there were.
func TestNewPartitionKnownFromCommits(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	k.Commit(n)
	n.Depose()
	k.Write(orders1, "", "first")
	two := func(c *bridge.Config) { c.Start, c.Groups = bridge.StartPolicy{}, 2 }
	again := NewRaft().AddNode(t, k, "n1", two)
	again.TopicsChanged(TopicMap("orders", 2, 1))
	again.TakeLead(again.Replica.GroupOf(orders1))
	again.WantShown(orders1, "first@1,1")
}

// A topic is created again with fewer partitions, and then grows. Clients that resume need all
// records of the added partition. They used to get only the cached ones, because the old topic had
// a partition with the same number.
func TestPartitionsOfATopicThatWasCreatedAgain(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.TakeLead()
	n.WantNext(orders1, 0)
	n.TopicsChanged(TopicMap("orders", 1, 2))
	Eventually(t, func() bool { return n.PartitionsAtStart("orders") == 1 }, func() string { return "the partition that is gone still counts" })
	n.TopicsChanged(TopicMap("orders", 2, 2))
	if at := n.PartitionsAtStart("orders"); at != 1 {
		t.Errorf("the new topic started with %d partitions", at)
	}
}

// lateNotes delays notes until gate is closed, and counts them.
type lateNotes struct {
	Replicator
	notes atomic.Int32
	gate  chan struct{}
}

type lateFuture func() (any, error)

func (f lateFuture) Wait() (any, error) { return f() }

func (r *lateNotes) Propose(g bridge.GroupID, entry []byte) bridge.Future {
	ops, _ := ledger.DecodeEntry(entry)
	if _, ok := ops[0].(*ledger.NoteOp); !ok {
		return r.Replicator.Propose(g, entry)
	}
	r.notes.Add(1)
	return lateFuture(func() (any, error) {
		<-r.gate
		return r.Replicator.Propose(g, entry).Wait()
	})
}

// While a note is not applied yet, the coordinator proposes no second one, however often it checks
// the partition. Each check used to propose one.
func TestOneNoteAtATime(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	late := &lateNotes{gate: make(chan struct{})}
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) {
		late.Replicator = c.Replicator.(Replicator)
		c.Replicator = late
	})
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	n.TopicsChanged(TopicMap("orders", 2, 1))
	Eventually(t, func() bool { return late.notes.Load() > 0 }, func() string { return "no note" })
	for i := range 20 { // each is a check, and none waits for the note
		k.Write(Orders0, "", "x")
		Eventually(t, func() bool { return k.Fetched(n, Orders0) > bridge.Offset(i) }, func() string { return "not fetched" })
		n.TopicsChanged(TopicMap("orders", 2, 1))
		if i == 1 {
			break // two Fetched may be open while the note delays the results of later proposals
		}
	}
	if got := late.notes.Load(); got != 1 {
		t.Errorf("%d notes were proposed, want 1", got)
	}
	close(late.gate)
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered }, func() string { return "not noted" })
	n.WantShown(Orders0, "x@1,1", "x@1,2")
	if got := late.notes.Load(); got != 1 { // the checks may run this late
		t.Errorf("%d notes were proposed in the end, want 1", got)
	}
}

// A key has records in an added partition before the coordinators of the other partitions have
// noted that the topic has grown. Clients that resumed in between used to get only some of the
// partitions that may have the key.
func TestAddedPartitionScattersKeys(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	late := &lateNotes{gate: make(chan struct{})}
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) {
		late.Replicator = c.Replicator.(Replicator)
		c.Replicator = late
	})
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	if v, _ := n.Topic("orders"); v.Scattered {
		t.Error("the topic is scattered before it grows")
	}
	k.Write(orders1, "", "x")
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.WantShown(orders1, "x@1,1")
	if v, _ := n.Topic("orders"); !v.Scattered {
		t.Error("the added partition has a record, but the topic is not scattered")
	}
	close(late.gate)
}

// A client has a vector with an added partition that this node has not learned of yet. The node
// asks Kafka for it. It used to answer that the vector was wrong.
func TestGrown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.TopicIDs = k })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		asked := 0
		k.Do(func() {
			k.Parts[Orders0] = new(KafkaPartition)
			k.Asked = func() {
				if asked++; asked == 3 { // the first brokers do not know it either
					n.TopicsChanged(TopicMap("orders", 2, 1))
				}
			}
		})
		if v, err := n.Grown(Context(t), "orders", 0); err != nil || v.Partitions != 1 || asked > 0 {
			t.Errorf("a known partition: %+v, %v, %d requests", v, err, asked)
		}
		if v, err := n.Grown(Context(t), "orders", 1); err != nil || v.Partitions != 2 {
			t.Errorf("an added partition: %+v, %v", v, err)
		}
		short, cancel := context.WithTimeout(Context(t), 2*replica.GrownRetry)
		defer cancel()
		if v, err := n.Grown(short, "orders", 2); err != nil || v.Partitions != 2 {
			t.Errorf("a partition that does not exist: %+v, %v", v, err)
		}
		var ue *bridge.UnavailableError
		n.Replica.Cfg().TopicIDs = awayIDs{}
		// Kafka must be asked before the time is up, which is at most ResolveTimeout.
		if _, err := n.Grown(Context(t), "orders", 2); !errors.As(err, &ue) || !errors.Is(err, ErrAway) {
			t.Errorf("Kafka is unreachable: %v", err)
		}
	})
}

// If Kafka does not answer, a node cannot know whether the client's vector is wrong, so it asks the
// client to try again.
func TestGrownWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewRaft().AddNode(t, NewKafka(), "n1", func(c *bridge.Config) { c.TopicIDs = silentIDs{} })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		var wg sync.WaitGroup
		for range 2 { // one asks, and the other one waits for its answer
			wg.Go(func() {
				var ue *bridge.UnavailableError
				if v, err := n.Grown(Context(t), "orders", 1); !errors.As(err, &ue) {
					t.Errorf("%+v, %v", v, err)
				}
			})
		}
		wg.Wait()
	})
}

type silentIDs struct{ *Kafka }

func (silentIDs) Selects(string) bool { return true }

func (silentIDs) TopicID(ctx context.Context, _ string) (bridge.TopicID, error) {
	<-ctx.Done()
	return bridge.TopicID{}, ctx.Err()
}

type awayIDs struct{ *Kafka }

func (awayIDs) Selects(string) bool { return true }

func (awayIDs) TopicID(context.Context, string) (bridge.TopicID, error) {
	return bridge.TopicID{}, ErrAway
}

// A node may get records of an added partition through Raft before it learns of the partition from
// Kafka. The partition counts from then on. The node used to leave it out of subscriptions, so a
// client that resumed there lost its first records. Only a topic that is created again may have
// fewer partitions.
func TestStartedPartitionsCount(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n1, n2 := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2")
	n1.TopicsChanged(TopicMap("orders", 2, 1))
	n2.TopicsChanged(TopicMap("orders", 1, 1))
	want := func(when string, partitions int32) {
		t.Helper()
		if v, _ := n2.Topic("orders"); v.Partitions != partitions {
			t.Errorf("%s: %d partitions, want %d", when, v.Partitions, partitions)
		}
	}
	want("at first", 1)
	k.Write(orders1, "", "x")
	n1.TakeLead()
	n2.WantShown(orders1, "x@1,1")
	want("with a record of the second", 2)
	n2.TopicsChanged(TopicMap("orders", 1, 1))
	want("after an old answer of Kafka", 2)
	n2.TopicsChanged(TopicMap("orders", 1, 2))
	want("created again with one", 1)
}

// A key's readers continue where the topic grew, and only in partitions to which it may have moved. This key is in partition
// 1 of 4, 2 of 5, 5 of 6, and 1 of 8.
func TestBeforeGrowth(t *testing.T) {
	for size, partition := range map[int32]int32{5: 2, 6: 2, 8: 1} {
		k := NewKafka()
		n := NewRaft().AddNode(t, k, "n1")
		tp := bridge.TopicPartition{Topic: "orders", Partition: partition}
		n.TopicsChanged(TopicMap("orders", 4, 1))
		n.TakeLead()
		k.Write(tp, "", "before")
		n.WantShown(tp, "before@1,1")
		n.TopicsChanged(TopicMap("orders", size, 1))
		Eventually(t, func() (isScattered bool) {
			n.Replica.Lookup(tp).View(func(l *ledger.Ledger) { isScattered = l.Scattered() })
			return isScattered
		}, func() string { return "the partition has not noted the growth" })
		k.Write(tp, "", "after")
		n.WantNext(tp, 2)
		got := n.BeforeGrowth("orders", []byte("k1"))
		if len(got) != 1 || got[partition] != (bridge.Position{Epoch: 1, Seqno: 1}) {
			t.Errorf("with %d partitions: %v", size, got)
		}
	}
}
