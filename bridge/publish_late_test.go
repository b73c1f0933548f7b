package bridge_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A lateKafka writes at once, but answers only when the test allows it or the caller's time is up,
// as with a follower that hangs.
type lateKafka struct {
	*Kafka
	answer chan struct{}
	asked  atomic.Int32 // how many callers wait for an answer
}

func (k *lateKafka) Produce(ctx context.Context, tp bridge.TopicPartition, r bridge.Record) (bridge.Produced, error) {
	k.asked.Add(1)
	defer k.asked.Add(-1)
	got, err := k.Kafka.Produce(ctx, tp, r)
	select {
	case <-k.answer:
		return got, err
	case <-ctx.Done():
		return bridge.Produced{}, ctx.Err()
	}
}

// lateNode coordinates the only partition of "orders". read says whether the cluster reads it.
func lateNode(t *testing.T, read bool) (*Node, *lateKafka) {
	k, r := NewKafka(), NewRaft()
	late := &lateKafka{Kafka: k, answer: make(chan struct{})}
	k.Part(Orders0).Held = 1
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Producer = late })
	n.TopicsChanged(map[string]bridge.TopicMeta{"orders": {ID: bridge.TopicID{1}, Partitions: 1, Exposed: read, Publish: true}})
	n.TakeLead()
	if read {
		n.WantNext(Orders0, 0)
	}
	return n, late
}

// wantUnavailable publishes with a short deadline.
func wantUnavailable(t *testing.T, b *bridge.Bridge, req bridge.PublishRequest) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if res, err := b.Publish(ctx, req); !errors.As(err, new(*bridge.UnavailableError)) {
		t.Errorf("%+v, %v", res, err)
	}
}

// Kafka has the record, but answers after all callers have given up. Each repeat used to write it
// again.
func TestPublishAnsweredLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, read := range []bool{true, false} {
			n, k := lateNode(t, read)
			for range 3 {
				wantUnavailable(t, n.Bridge, Pub("m", "a"))
			}
			close(k.answer)
			k.Do(func() { k.Part(Orders0).Held = 0 })
			if res := MustPublish(t, n.Bridge, Pub("m", "a")); !res.Duplicate || res.Offset != 0 {
				t.Errorf("read %v: %+v", read, res)
			}
			if v := k.Values(Orders0); len(v) != 1 {
				t.Errorf("read %v: Kafka has %v", read, v)
			}
		}
	})
}

// Detached publishes end with the leadership, and use limited memory until then.
func TestDetachedPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, k := lateNode(t, false)
		wantUnavailable(t, n.Bridge, Pub("m", "a"))
		if k.asked.Load() != 1 {
			t.Error("the coordinator does not wait for the outcome")
		}
		large := Pub("large", "")
		large.Value = make([]byte, bridge.MaxDetached)
		wantUnavailable(t, n.Bridge, large)
		if k.asked.Load() != 1 {
			t.Error("the coordinator waits for more publishes than the limit allows")
		}
		began := time.Now()
		n.Depose()
		if k.asked.Load() != 0 || time.Since(began) > bridge.FlightTime/2 {
			t.Errorf("%d publishes still wait %v after the role has ended", k.asked.Load(), time.Since(began))
		}
	})
}

// The number of detached publishes is limited too, because each has its own goroutines and timers.
func TestManyDetachedPublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, k := lateNode(t, false)
		var wg sync.WaitGroup
		for i := range 2 * bridge.MaxDetached / bridge.FlightOverhead {
			wg.Go(func() { wantUnavailable(t, n.Bridge, Pub("m"+strconv.Itoa(i), "a")) })
		}
		wg.Wait()
		if left := k.asked.Load(); left > bridge.MaxDetached/bridge.FlightOverhead {
			t.Errorf("the coordinator waits for %d publishes", left)
		}
	})
}

// The publish comes after a transaction that is open while the coordinator changes. The next
// coordinator could not read it yet, and wrote it again.
func TestPublishRepeatedBehindAnOpenTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		n1 := PublishNode(t, k, r)
		n2 := r.AddNode(t, k, "n2")
		n2.TopicsChanged(TopicMap("orders", 1, 1))
		k.Do(func() { k.Part(Orders0).Held = 1 })
		MustPublish(t, n1.Bridge, Pub("m", "a"))
		n2.TakeLead()
		wantUnavailable(t, n2.Bridge, Pub("m", "a"))
		k.Write(Orders0, "", "what comes later is not waited for")
		k.Do(func() { k.Part(Orders0).Held = 2 })
		if again := MustPublish(t, n2.Bridge, Pub("m", "a")); !again.Duplicate || again.Offset != 0 {
			t.Errorf("%+v", again)
		}
		if k.Writes != 1 {
			t.Errorf("%d writes", k.Writes)
		}
	})
}

// If a producer had no room for a record, the outcome is known: the log need not be read to its
// end.
func TestPublishNotWrittenLeavesNoDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		n := PublishNode(t, k, r)
		MustPublish(t, n.Bridge, Pub("m0", "a"))
		n.WantNext(Orders0, 1)
		k.Do(func() {
			k.Part(Orders0).Held = 1
			k.OnProduce = func(bridge.TopicPartition, bridge.Record) (bool, error) {
				return false, fmt.Errorf("full: %w", bridge.ErrNotWritten)
			}
		})
		k.Write(Orders0, "", "in an open transaction")
		wantUnavailable(t, n.Bridge, Pub("m", "a"))
		k.Do(func() { k.OnProduce = nil })
		MustPublish(t, n.Bridge, Pub("m", "a"))
	})
}

// A transaction that never ends blocks publishes only for a while.
func TestPublishBehindATransactionThatStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		n := PublishNode(t, k, r)
		k.Do(func() { k.Part(Orders0).Held = 1 })
		k.Write(Orders0, "", "open")
		n.Depose()
		n.TakeLead()
		wantUnavailable(t, n.Bridge, Pub("m", "a"))
		time.Sleep(bridge.OpenTime)
		if res := MustPublish(t, n.Bridge, Pub("m", "a")); res.Duplicate {
			t.Errorf("%+v", res)
		}
	})
}

// askedKafka signals a request for the end of a partition, and then answers with the end at the
// time of the request.
type askedKafka struct {
	*Kafka
	asked func()
}

func (k askedKafka) Latest(ctx context.Context, tp bridge.TopicPartition) (bridge.Offset, error) {
	o, err := k.Kafka.Latest(ctx, tp)
	k.asked()
	return o, err
}

func (k askedKafka) End(ctx context.Context, tp bridge.TopicPartition) (bridge.Offset, error) {
	o, err := k.Kafka.End(ctx, tp)
	k.asked()
	return o, err
}

// A publish is written, and fails, while its repeat checks what an earlier failure left in Kafka.
// The repeat used to be written too.
func TestPublishFailsWhileItsRepeatSettles(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	var asked func()
	n := PublishNode(t, k, r, func(c *bridge.Config) {
		c.Offsets = askedKafka{k, func() {
			if asked != nil {
				asked()
			}
		}}
	})
	entered, release, failed := make(chan struct{}), make(chan struct{}), make(chan error)
	k.Do(func() {
		k.OnProduce = func(bridge.TopicPartition, bridge.Record) (bool, error) {
			close(entered)
			<-release
			return true, errors.New("connection reset")
		}
	})
	go func() {
		_, err := n.Publish(Context(t), Pub("m", "a"))
		failed <- err
	}()
	<-entered
	k.Do(func() {
		k.OnProduce = func(bridge.TopicPartition, bridge.Record) (bool, error) { return false, errors.New("connection reset") }
	})
	if _, err := n.Publish(Context(t), Pub("other", "other")); err == nil {
		t.Error("the other publish succeeded")
	}
	k.Do(func() { k.OnProduce, k.Part(Orders0).Held = nil, 1 })
	times := 0
	asked = func() {
		if times++; times == 1 {
			close(release)
			if err := <-failed; err == nil {
				t.Error("the first publish succeeded")
			}
		} else {
			k.Do(func() { k.Part(Orders0).Held = 0 })
		}
	}
	if again := MustPublish(t, n.Bridge, Pub("m", "a")); !again.Duplicate || again.Offset != 0 {
		t.Errorf("%+v", again)
	}
	if k.Writes != 1 {
		t.Errorf("%d writes", k.Writes)
	}
}

// A cluster with ZooKeeper may give topics ids only after an upgrade: earlier publishes are still
// known.
func TestPublishKnownWhenTheTopicGetsAnID(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	for id := range byte(2) { // 0: none yet
		n.TopicsChanged(map[string]bridge.TopicMeta{"orders": {ID: bridge.TopicID{id}, Partitions: 1, Publish: true}})
		if id == 0 {
			n.TakeLead()
		}
		if res := MustPublish(t, n.Bridge, Pub("m", "a")); res.Duplicate != (id == 1) {
			t.Errorf("%+v", res)
		}
	}
}

// slowStartKafka answers a request for the end of a partition only when the test allows it.
type slowStartKafka struct {
	*Kafka
	answer chan struct{}
}

func (k slowStartKafka) Latest(ctx context.Context, tp bridge.TopicPartition) (bridge.Offset, error) {
	select {
	case <-k.answer:
		return k.Kafka.Latest(ctx, tp)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// A partition that starts at the end of Kafka's log would never read a record from before that.
func TestAckReplicatedBeforeThePartitionHasStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := slowStartKafka{NewKafka(), make(chan struct{})}
		n := NewRaft().AddNode(t, k.Kafka, "n1", func(c *bridge.Config) { c.Offsets, c.Start = k, bridge.StartPolicy{} })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		time.AfterFunc(time.Second, func() { close(k.answer) })
		req := Pub("", "a")
		req.Ack = bridge.AckReplicated
		if res := MustPublish(t, n.Bridge, req); res.Pos == (bridge.Position{}) {
			t.Errorf("no position: %+v", res)
		}
		n.WantShown(Orders0, "a@1,1")
	})
}
