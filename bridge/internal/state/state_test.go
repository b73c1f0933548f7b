package state_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/cache"
)

// withState enables the state for all topics of a node.
func withState(c *bridge.Config) { c.State = func(string) bool { return true } }

func TestStateHasTheNewestRecordOfEachKey(t *testing.T) {
	k, tp := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}
	k.Write(tp, "a/1", "old")
	k.Write(tp, "a/2", "two")
	k.Write(tp, "b/1", "three")
	k.Write(tp, "a/1", "one")
	r := NewRaft()
	n := r.AddNode(t, k, "n1", withState, func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	want := func(q bridge.StateQuery, want ...string) bridge.Position {
		t.Helper()
		q.TP = tp
		got, head := n.StateOf(t, q)
		if !slices.Equal(got, want) {
			t.Errorf("the state is %q, want %q", got, want)
		}
		return head
	}
	n.WantNext(tp, 4)
	head := want(bridge.StateQuery{Prefix: true}, "a/2=two", "b/1=three", "a/1=one")
	want(bridge.StateQuery{Key: []byte("a/"), Prefix: true}, "a/2=two", "a/1=one")
	want(bridge.StateQuery{Key: []byte("a/1")}, "a/1=one")
	want(bridge.StateQuery{Key: []byte("a")})
	k.Write(tp, "b/1", "four")
	k.Do(func() { k.Part(tp).Append(bridge.Record{Key: []byte("a/2")}) })
	n.WantNext(tp, 6)
	want(bridge.StateQuery{Prefix: true}, "a/1=one", "b/1=four")
	want(bridge.StateQuery{Prefix: true, After: head}, "b/1=four", "a/2=")
}

// If the index of a node starts after a deletion, the node cannot tell a client that was away since
// before it that the key is gone. Such a client must start over.
func TestStateForgetsOldDeletions(t *testing.T) {
	k, tp, r := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}, NewRaft()
	k.Write(tp, "a", "1")
	n1 := r.AddNode(t, k, "n1", withState)
	n1.TopicsChanged(TopicMap("orders", 1, 1))
	n1.TakeLead()
	n1.WantNext(tp, 1)
	_, prefetched := n1.StateOf(t, bridge.StateQuery{TP: tp, Prefix: true})
	k.Do(func() { k.Part(tp).Append(bridge.Record{Key: []byte("a")}) })
	k.Write(tp, "b", "2")
	n1.WantNext(tp, 3)
	k.Do(func() { k.Part(tp).Records = k.Part(tp).Records[2:] })
	r.Hold(0, "n2", true)
	n2 := r.AddNode(t, k, "n2", withState)
	n2.TopicsChanged(TopicMap("orders", 1, 1))
	r.Join(t, n2, n1)
	got, late := n2.StateOf(t, bridge.StateQuery{TP: tp, Prefix: true})
	if !slices.Equal(got, []string{"b=2"}) {
		t.Errorf("the state is %q", got)
	}
	for _, c := range []struct {
		n            *Node
		after, whole bridge.Position
		want         error
	}{
		{n1, prefetched, bridge.Position{}, nil}, {n2, prefetched, bridge.Position{}, bridge.ErrStateForgotten}, {n2, prefetched, prefetched, bridge.ErrStateForgotten},
		{n2, prefetched, late, nil}, {n2, late, bridge.Position{}, nil}, {n2, bridge.Position{Seqno: 1}, bridge.Position{}, bridge.ErrStateForgotten},
	} {
		if _, err := c.n.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true, After: c.after, Whole: c.whole, Most: 9}); err != c.want {
			t.Errorf("after %v, whole %v: %v, want %v", c.after, c.whole, err, c.want)
		}
	}
	if _, err := n1.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true}); err != bridge.ErrTooManyKeys {
		t.Errorf("more keys than allowed: %v", err)
	}
}

// Kafka has removed a record whose key has a newer one, and this node has not got that yet. The node
// gives no state without the key, however often it is asked.
func TestStateOfANodeThatIsBehindCompaction(t *testing.T) {
	compact := func(k *Kafka, tp bridge.TopicPartition) { k.Do(func() { k.Part(tp).Records = k.Part(tp).Records[1:] }) }
	for name, c := range map[string]struct {
		indexed bool // indexed means that the node has built its index before the removal.
		remove  func(*Kafka, bridge.TopicPartition)
	}{
		"compacted": {true, compact}, "compacted before the index": {false, compact},
		"retention": {true, func(k *Kafka, tp bridge.TopicPartition) { k.Evict(tp, 1) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, tp, r := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}, NewRaft()
				k.Write(tp, "a", "1")
				k.Write(tp, "b", "1")
				n1, n2 := r.AddNode(t, k, "n1", withState), r.AddNode(t, k, "n2", withState)
				n1.TopicsChanged(TopicMap("orders", 1, 1))
				if c.indexed {
					n2.TopicsChanged(TopicMap("orders", 1, 1))
				}
				n1.TakeLead()
				n2.WantNext(tp, 2)
				synctest.Wait()
				r.Hold(0, "n2", true)
				k.Write(tp, "a", "2")
				n1.WantNext(tp, 3)
				c.remove(k, tp)
				n2.TopicsChanged(TopicMap("orders", 1, 1))
				for try := range 3 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+3*try)*time.Second)
					s, err := n2.State(ctx, bridge.StateQuery{TP: tp, Prefix: true, Most: 9})
					if err == nil {
						err = s.Read(ctx, nil, func(bridge.Replayed) error { return nil })
					}
					if cancel(); err == nil {
						t.Errorf("try %d: the node gave a state", try)
					}
				}
				r.Hold(0, "n2", false)
				n2.WantNext(tp, 3)
				if got, _ := n2.StateOf(t, bridge.StateQuery{TP: tp, Prefix: true}); !slices.Equal(got, []string{"b=1", "a=2"}) {
					t.Errorf("the state is %q", got)
				}
			})
		})
	}
}

// If a thousand clients request the same old key, it is read from Kafka only once.
func TestStateIsReadOnceForAll(t *testing.T) {
	k, tp := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}
	k.Write(tp, "a", "1")
	n := NewRaft().AddNode(t, k, "n1", withState)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(tp, 1)
	n.StateOf(t, bridge.StateQuery{TP: tp, Key: []byte("none")}) // This call returns once the index is complete.
	k.Do(func() { k.Away = true })
	var wg sync.WaitGroup
	for range 1000 {
		wg.Go(func() {
			s, err := n.State(Context(t), bridge.StateQuery{TP: tp, Key: []byte("a"), Most: 1})
			if err != nil {
				t.Error(err)
				return
			}
			got := 0
			for s.Read(Context(t), nil, func(r bridge.Replayed) error { got += len(r.Records); return nil }) != nil {
				time.Sleep(time.Millisecond)
			}
			if got != 1 {
				t.Errorf("%d records", got)
			}
		})
	}
	k.Do(func() { k.Away = false })
	wg.Wait()
	if _, read := n.StatesServed(); read != 1 {
		t.Errorf("%d records were read from Kafka", read)
	}
}

// After a topic has grown, a key may have records in two partitions. The later one counts.
func TestStateOfATopicThatGrew(t *testing.T) {
	k := NewKafka()
	old, home := bridge.TopicPartition{Topic: "orders", Partition: 0}, bridge.TopicPartition{Topic: "orders", Partition: 1}
	key := "a"
	for i := 0; bridge.PartitionFor([]byte(key), 2) != 1; i++ {
		key = fmt.Sprint("a", i)
	}
	k.Write(old, key, "old")
	k.Write(old, key+"+", "also old")
	n := NewRaft().AddNode(t, k, "n1", withState)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(old, 2)
	time.Sleep(2 * time.Millisecond)
	n.TopicsChanged(TopicMap("orders", 2, 1))
	k.Write(home, key, "new")
	n.WantNext(home, 1)
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered }, func() string { return "the topic has not grown" })
	n.StateOf(t, bridge.StateQuery{TP: home, Prefix: true}) // This call returns once the index includes the new partition.
	got, _ := n.StateOf(t, bridge.StateQuery{TP: old, Prefix: true})
	if want := []string{key + "+=also old"}; !slices.Equal(got, want) {
		t.Errorf("partition 0 has %q, want %q", got, want)
	}
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: home, Prefix: true}); !slices.Equal(got, []string{key + "=new"}) {
		t.Errorf("partition 1 has %q", got)
	}
}

// A producer learns of an added partition before the node does, and writes a key to the partition that it now hashes
// to. The node must treat that record as the newer one.
func TestStateBeforeTheNodeKnowsOfGrowth(t *testing.T) {
	k, key := NewKafka(), "a"
	for i := 0; bridge.PartitionFor([]byte(key), 2) != 0 || bridge.PartitionFor([]byte(key), 3) != 1; i++ {
		key = fmt.Sprint("a", i)
	}
	home := bridge.TopicPartition{Topic: "orders", Partition: 1}
	k.Write(Orders0, key, "old")
	n := NewRaft().AddNode(t, k, "n1", withState)
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.TakeLead()
	n.WantNext(Orders0, 1)
	n.StateOf(t, bridge.StateQuery{TP: home, Prefix: true}) // This call returns once the index is complete.
	k.Write(home, key, "new")
	n.WantNext(home, 1)
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: home, Prefix: true}); !slices.Equal(got, []string{key + "=new"}) {
		t.Errorf("the key's new partition has %q", got)
	}
}

// A topic whose keys do not fit into memory has no state. The error for clients and the status for
// operators say why.
func TestStateThatDoesNotFit(t *testing.T) {
	k, tp, small := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}, bridge.TopicPartition{Topic: "small", Partition: 0}
	k.Write(small, "a", "1")
	k.Do(func() {
		for i := range 8000 {
			k.Part(tp).Append(bridge.Record{Key: fmt.Appendf(nil, "%d-%032x", i, i*i*i), Value: []byte("x")})
		}
	})
	n := NewRaft().AddNode(t, k, "n1", withState, func(c *bridge.Config) {
		c.Cache, c.Start = cache.NewStore(cache.Config{Budget: 256 << 10}), bridge.StartPolicy{}
	})
	topics := TopicMap("orders", 1, 1)
	topics["small"] = bridge.TopicMeta{ID: bridge.TopicID{2}, Partitions: 1, Exposed: true}
	n.TopicsChanged(topics)
	n.TakeLead()
	n.WantNext(tp, 8000)
	var none *bridge.NoStateError
	if _, err := n.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true, Most: 1}); !errors.As(err, &none) || none.Reason != state.StateTooLarge {
		t.Errorf("the state: %v", err)
	}
	if v, _ := n.Topic("orders"); v.State {
		t.Error("the topic still has state")
	}
	if s := n.StateTopics(); len(s) != 2 || s[0].Message == "" || s[0].Bytes != 0 {
		t.Errorf("the status is %+v", s)
	}
	n.WantNext(small, 1)
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: small, Prefix: true}); !slices.Equal(got, []string{"a=1"}) {
		t.Errorf("another topic's state is %q", got)
	}
}

// Records that arrive while a long list is made come after the head of the list. A reader that
// continues from the head misses none.
func TestStateWhileKeysChange(t *testing.T) {
	k, tp, keys := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}, 16_000
	k.Do(func() {
		for i := range keys {
			k.Part(tp).Append(bridge.Record{Key: fmt.Appendf(nil, "%06d", i), Value: []byte("old")})
		}
	})
	n := NewRaft().AddNode(t, k, "n1", withState)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(tp, bridge.Offset(keys))
	n.StateOf(t, bridge.StateQuery{TP: tp, Key: []byte("none")})
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				for at := k.Write(tp, fmt.Sprintf("%06d", i*7919%keys), "new"); n.Next(tp) <= at; {
					runtime.Gosched()
				}
			}
		}
	})
	for range 20 {
		s, err := n.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true, Most: keys})
		if err != nil {
			t.Fatal(err)
		}
		later, err := n.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true, Most: keys, After: s.Head})
		if err != nil {
			t.Fatal(err)
		}
		if last := s.List.Positions()[s.Len()-1]; last.After(s.Head) {
			t.Fatalf("%v is in a state up to %v", last, s.Head)
		}
		if s.Len()+later.Len() < keys {
			t.Fatalf("%d keys, and %d that have changed since, of %d", s.Len(), later.Len(), keys)
		}
	}
	close(stop)
	wg.Wait()
}

// A node that was down returns no state until it has the records that the other nodes have. If that
// takes too long, it returns what it has.
func TestStateOfANodeThatWasDown(t *testing.T) {
	for _, catchesUp := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			k, r := NewKafka(), new(behind)
			k.Write(Orders0, "a", "1")
			n := NewRaft().AddNode(t, k, "n1", withState, func(c *bridge.Config) { r.Replicator, c.Replicator = c.Replicator, nil })
			n.Wire(r, r.Replicator.(bridge.Peers))
			n.TopicsChanged(TopicMap("orders", 1, 1))
			n.TakeLead()
			ask := func() error {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := n.State(ctx, bridge.StateQuery{TP: Orders0, Prefix: true, Most: 10})
				return err
			}
			n.WantNext(Orders0, 1)
			if err := ask(); !errors.As(err, new(*bridge.UnavailableError)) {
				t.Errorf("before the node has caught up: %v, want unavailable", err)
			}
			if r.caughtUp.Store(catchesUp); !catchesUp {
				time.Sleep(state.RaftCatchUpTimeout)
			}
			if err := ask(); err != nil {
				t.Errorf("caught up %v: %v", catchesUp, err)
			}
		})
	}
}

type behind struct {
	bridge.Replicator
	caughtUp atomic.Bool
}

func (b *behind) CaughtUp() (bool, []string) { return b.caughtUp.Load(), nil }
