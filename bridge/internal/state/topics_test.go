package state_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// fakePolicies answers which topics Kafka compacts.
type fakePolicies struct {
	mu        sync.Mutex
	compacted map[string]bool
	err       error
}

func (f *fakePolicies) set(err error, told map[string]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.compacted = err, told
}

func (f *fakePolicies) Cleanups(context.Context, []string) (map[string]port.Cleanup, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := make(map[string]port.Cleanup)
	for topic, is := range f.compacted {
		all[topic] = port.Cleanup{Compacted: is}
	}
	return all, f.err
}

func (*fakePolicies) Retention(context.Context, string) (time.Duration, error) { return 0, nil }

// Topics have state if Kafka compacts them or the configuration names them. While Kafka is
// unreachable, nothing changes.
func TestTopicsWithState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, policies := NewKafka(), &fakePolicies{}
		topics := map[string]bridge.TopicMeta{}
		for _, name := range []string{"compacted", "deleted", "hidden", "named"} {
			k.Write(bridge.TopicPartition{Topic: name, Partition: 0}, "a", "1")
			topics[name] = bridge.TopicMeta{ID: bridge.TopicID{1}, Partitions: 1, Exposed: true}
		}
		n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) {
			c.Policies, c.State = policies, func(topic string) bool { return topic == "named" }
		})
		want := func(after time.Duration, want map[string]string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			for topic, why := range want {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				_, err := n.State(ctx, bridge.StateQuery{TP: bridge.TopicPartition{Topic: topic, Partition: 0}, Prefix: true, Most: 9})
				cancel()
				got := ""
				var none *bridge.NoStateError
				var later *bridge.UnavailableError
				if errors.As(err, &none) {
					got = none.Reason
				} else if errors.As(err, &later) {
					got = "later"
				}
				if v, _ := n.Topic(topic); got != why || v.State != (why == "" || why == "later") {
					t.Errorf("%s: %q, %+v, want %q", topic, got, v, why)
				}
			}
		}
		policies.set(ErrAway, nil)
		n.TopicsChanged(topics)
		n.TakeLead()
		want(time.Second, map[string]string{"compacted": "later", "deleted": "later", "named": ""})
		if n.Unindexed() != 3 {
			t.Errorf("%d partitions wait", n.Unindexed())
		}
		policies.set(nil, map[string]bool{"compacted": true, "deleted": false})
		all := map[string]string{"compacted": "", "deleted": state.NotCompacted, "hidden": state.PolicyUnknown, "named": ""}
		want(time.Second, all)
		if n.Unindexed() != 0 {
			t.Errorf("%d partitions wait", n.Unindexed())
		}
		policies.set(ErrAway, nil)
		want(2*state.PolicyCheckInterval, all)
		policies.set(nil, map[string]bool{"compacted": false, "deleted": true, "hidden": true})
		want(2*state.PolicyCheckInterval, map[string]string{"compacted": state.NotCompacted, "deleted": "", "hidden": "", "named": ""})
	})
}

// A large topic does not delay the indexing of small ones, because topics take turns fetching. Live records of both are
// delivered without delay meanwhile.
func TestLargeIndexesDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, large, small := NewKafka(), bridge.TopicPartition{Topic: "large", Partition: 0}, bridge.TopicPartition{Topic: "small", Partition: 0}
		k.Do(func() {
			k.Slow = time.Millisecond
			for i := range 9000 { // Reading these takes 3000 fetches.
				k.Part(large).Append(bridge.Record{Key: fmt.Appendf(nil, "%d", i), Value: []byte("x")})
			}
		})
		k.Write(small, "a", "1", "2")
		n := NewRaft().AddNode(t, k, "n1", withState, func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
		n.TopicsChanged(map[string]bridge.TopicMeta{
			"large": {ID: bridge.TopicID{1}, Partitions: 1, Exposed: true, Initial: true}, "small": {ID: bridge.TopicID{2}, Partitions: 1, Exposed: true, Initial: true},
		})
		n.TakeLead()
		if err := n.Ready(Context(t), "small"); err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		n.StateOf(t, bridge.StateQuery{TP: small, Prefix: true})
		if took := time.Since(begun); took > 100*time.Millisecond {
			t.Errorf("the small topic was indexed after %v", took)
		}
		begun = time.Now()
		for _, tp := range []bridge.TopicPartition{small, large} {
			k.Write(tp, "new", "1")
			n.WantShownLast(tp, "1@1,1")
		}
		if took := time.Since(begun); took > 100*time.Millisecond {
			t.Errorf("new records came after %v", took)
		}
		n.StateOf(t, bridge.StateQuery{TP: large, Key: []byte("7")})
		if took := time.Since(begun); took < time.Second {
			t.Errorf("the large topic was indexed after %v", took)
		}
	})
}

// Kafka denies DescribeConfigs for a while, as when its ACLs are being replaced. The topic must keep its state and its
// file.
func TestDeniedDescribeConfigsKeepsTheState(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir, policies, all := t.TempDir(), &fakePolicies{compacted: map[string]bool{"orders": true}}, &app{topic: "orders"}
		plain := func(c *bridge.Config) { c.Policies = policies }
		n := s.start(dir, "", nil, plain)
		all.want(n, viaResync, "1 2 3")
		policies.set(nil, nil)
		for range 2 {
			time.Sleep(2 * state.PolicyCheckInterval)
			all.want(n, viaResume, "1 2 3")
			n.Stop()
			n = s.start(dir, "", nil, plain)
		}
	})
}

// After a restart, a node relies on the last cleanup policy that Kafka reported, not on the one from when the table
// started.
func TestPolicyThatChangesIsSaved(t *testing.T) {
	for name, c := range map[string]struct{ first, last map[string]bool }{
		"permitted later":     {nil, map[string]bool{"orders": true}},
		"compacted later":     {map[string]bool{"orders": false}, map[string]bool{"orders": true}},
		"no longer compacted": {map[string]bool{"orders": true}, map[string]bool{"orders": false}},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.threeOrders()
				dir, policies := t.TempDir(), &fakePolicies{compacted: c.first}
				plain := func(c *bridge.Config) { c.Policies = policies }
				n := s.start(dir, "", nil, plain)
				new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
				policies.set(nil, c.last)
				time.Sleep(2 * state.PolicyCheckInterval)
				n.Stop()
				policies.set(nil, nil)
				n = s.start(dir, "", nil, plain)
				new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
				if view, _ := n.Topic("orders"); view.State != c.last["orders"] {
					t.Errorf("the topic has a state: %v", view.State)
				}
			})
		})
	}
}

// A node restarts while DescribeConfigs is denied, and keeps a topic's state because of its saved policy. It must keep
// the state even if it then loses its disk.
func TestLostDiskWhileDescribeConfigsIsDenied(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir, policies, all := filepath.Join(t.TempDir(), "state"), &fakePolicies{compacted: map[string]bool{"orders": true}}, &app{topic: "orders"}
		plain := func(c *bridge.Config) { c.Policies = policies }
		n := s.start(dir, "", nil, plain)
		all.want(n, viaResync, "1 2 3")
		n.Stop()
		policies.set(nil, nil)
		n = s.start(dir, "", nil, plain)
		if err := errors.Join(os.RemoveAll(dir), os.RemoveAll(dir+".settings")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * state.PolicyCheckInterval)
		all.want(n, viaResume, "1 2 3")
	})
}

// If Kafka has never reported a topic as compacted, a file that exists for a mapping must not give the topic itself a
// state.
func TestFileAloneGivesNoState(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		for range 2 {
			n := s.start(dir, "", nil, func(c *bridge.Config) { c.Policies = &fakePolicies{} })
			new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
			if view, _ := n.Topic("orders"); view.State {
				t.Error("the topic has a state")
			}
			n.Stop()
		}
	})
}

// emptyReplays returns empty fetches for one topic for an hour, as Kafka may when the last records of a log were
// removed.
type emptyReplays struct {
	bridge.Replayer
	topic string
}

func (d emptyReplays) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	for end := time.Now().Add(time.Hour); r.TP.Topic == d.topic && r.Dry != nil && time.Now().Before(end); r.Dry() {
		if err := errors.Join(r.Before(ctx), mono.Sleep(ctx, 5*time.Second)); err != nil {
			return err
		}
	}
	return d.Replayer.Replay(ctx, r, emit)
}

// A build whose fetches return nothing must not keep other builds from fetching.
func TestBuildWithoutRecordsDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, other := NewKafka(), bridge.TopicPartition{Topic: "other"}
		k.Slow = 10 * time.Millisecond
		for p := range int32(4) {
			k.Write(orders(p), "a", "1")
		}
		for i := range 300 { // Reading these takes 100 fetches.
			k.Write(other, fmt.Sprint(i), "1")
		}
		n := NewRaft().AddNode(t, k, "n1", withState, func(c *bridge.Config) { c.Start, c.Replayer = bridge.StartPolicy{}, emptyReplays{k, "orders"} })
		n.TopicsChanged(map[string]bridge.TopicMeta{
			"orders": {ID: bridge.TopicID{1}, Partitions: 4, Exposed: true, Initial: true}, "other": {ID: bridge.TopicID{2}, Partitions: 1, Exposed: true, Initial: true},
		})
		n.TakeLead()
		time.Sleep(30 * time.Second)
		if all := n.StateTopics(); all[0].Waiting == 0 || all[1].Waiting != 0 {
			t.Errorf("%+v", all)
		}
	})
}

// A user has one quota of index memory for all topics together.
func TestOneUserCannotFillTheIndexesOfManyTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const room = 512 << 10
		n, topics := NewRaft().AddNode(t, NewKafka(), "n1", withState, withIndexMemory(room)), map[string]bridge.TopicMeta{}
		for i := range 5 {
			topics[fmt.Sprint("t", i)] = bridge.TopicMeta{ID: bridge.TopicID{byte(1 + i)}, Partitions: 1, Exposed: true, Publish: true}
		}
		n.TopicsChanged(topics)
		n.TakeLead()
		time.Sleep(time.Minute)
		for topic := range topics {
			var err error
			for i := 0; err != bridge.ErrOverShare && i < 1000; i++ {
				_, err = n.Publish(Context(t), bridge.PublishRequest{Topic: topic, Key: fmt.Append(nil, i, strings.Repeat("x", 2000)), Value: []byte("1"), User: "eve"})
				if time.Sleep(10 * time.Millisecond); err != nil && err != bridge.ErrOverShare {
					t.Fatal(err)
				}
			}
		}
		var bytes int64
		for _, topic := range n.StateTopics() {
			bytes += topic.Bytes
		}
		if bytes < room*2/5 || bytes > room*2/3 { // One user may take half of the memory.
			t.Errorf("her keys take %d bytes", bytes)
		}
	})
}
