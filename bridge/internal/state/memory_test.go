package state_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
)

// One topic takes most of the index memory but fits, and another is far too large. The first must not lose its state
// for good just because it is the largest at the moment when memory runs out.
func TestOversizedTopicDisablesNoOtherState(t *testing.T) {
	for _, grows := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const room = 512 << 10
			k, topics := NewKafka(), map[string]bridge.TopicMeta{}
			k.Slow = 10 * time.Millisecond
			n := NewRaft().AddNode(t, k, "n1", withState, withIndexMemory(room))
			n.TakeLead()
			write := func(topic string, keys int, pause time.Duration) {
				for i := range keys {
					k.Write(bridge.TopicPartition{Topic: topic}, fmt.Sprint(i, strings.Repeat("x", 1000)), "1")
					time.Sleep(pause)
				}
			}
			expose := func(topic string) {
				topics[topic] = bridge.TopicMeta{ID: bridge.TopicID{topic[0]}, Partitions: 1, Exposed: true, Initial: true}
				n.TopicsChanged(topics)
			}
			if write("fits", 350, 0); !grows {
				write("large", 700, 0)
			}
			expose("fits")
			time.Sleep(time.Minute)
			expose("large")
			if time.Sleep(time.Minute); grows { // Both states are established, so the first one is disabled for a while.
				write("large", 700, 100*time.Millisecond)
				time.Sleep(2 * state.PolicyCheckInterval)
			}
			if all := n.StateTopics(); all[0].Message != "" || all[0].Bytes < room/2 || all[1].Message != state.StateTooLarge {
				t.Errorf("grows %v: %+v", grows, all)
			}
		})
	}
}

// The node that receives a user's publishes has more memory than the coordinator. The coordinator must enforce its own
// quota, or its state would be disabled.
func TestOneUserCannotFillTheIndexOfASmallerNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, raft := NewKafka(), NewRaft()
		small, large := raft.AddNode(t, k, "small", withState, withIndexMemory(512<<10)), raft.AddNode(t, k, "large", withState, withCache(8<<20))
		small.TopicsChanged(TopicMap("orders", 1, 1))
		large.TopicsChanged(TopicMap("orders", 1, 1))
		small.TakeLead()
		time.Sleep(time.Minute)
		var err error
		for i := 0; err == nil && i < 400; i++ {
			_, err = large.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: fmt.Append(nil, i, strings.Repeat("x", 2000)), Value: []byte("1"), User: "eve"})
			time.Sleep(10 * time.Millisecond)
		}
		if all := small.StateTopics(); err != bridge.ErrOverShare || all[0].Message != "" {
			t.Errorf("%v; %+v", err, all)
		}
	})
}

// An edge node aborts the transfer of its voter's index as soon as that exceeds its memory.
func TestSmallEdgeStopsTakingAnIndex(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Do(func() {
			for i := range 4000 {
				s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i, strings.Repeat("x", 1000)), Value: []byte("1")})
			}
		})
		voter := s.start(t.TempDir(), "", nil)
		time.Sleep(time.Minute)
		edge := s.start("", "", voter, withIndexMemory(512<<10))
		time.Sleep(time.Minute)
		if got, all := edge.indexBytes.Load(), edge.StateTopics(); got > 2<<20 || all[len(all)-1].Message != state.StateTooLarge {
			t.Errorf("it has taken %d bytes: %+v", got, all)
		}
		edge.wantFetched("instead", 0)
	})
}

// Each of a topic's two indexes would fit alone, but not both. The node must not keep retrying the build.
func TestTopicThatIsTooLargeIsReadOnce(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Do(func() {
			for i := range 500 {
				s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i, strings.Repeat("x", 1000)), Value: []byte(`{"c":"anna"}`)})
			}
		})
		n := s.start("", "", nil, withIndexMemory(512<<10))
		time.Sleep(3 * state.PolicyCheckInterval)
		n.fetched.Store(0)
		time.Sleep(3 * state.PolicyCheckInterval)
		if n.wantFetched("later", 0); n.StateTopics()[0].Message != state.StateTooLarge {
			t.Errorf("%+v", n.StateTopics())
		}
	})
}

// No single topic buffers enough records to wake its writer, but together they would overflow the node's buffer. The
// writers must wake anyway, so that no record is dropped and fetched again.
func TestManyBusyTopicsAreFetchedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, topics := NewKafka(), map[string]bridge.TopicMeta{}
		counted := &shopNode{s: &shop{t: t, k: k}}
		n := NewRaft().AddNode(t, k, "n1", withState, withCache(16<<20), func(c *bridge.Config) { c.StateDir, c.Replayer = t.TempDir(), counted })
		for i := range 20 {
			topics[fmt.Sprint("t", i)] = bridge.TopicMeta{ID: bridge.TopicID{byte(1 + i)}, Partitions: 1, Exposed: true}
		}
		n.TopicsChanged(topics)
		n.TakeLead()
		time.Sleep(time.Minute)
		for i := range 30 {
			for topic := range topics {
				k.Write(bridge.TopicPartition{Topic: topic}, fmt.Sprint(i), strings.Repeat("x", 100<<10))
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		if counted.wantFetched("again", 0); n.StateTopics()[0].Keys != 30 {
			t.Errorf("%+v", n.StateTopics()[0])
		}
	})
}

// A topic that was too large is deleted and recreated between two metadata refreshes. The new topic must get a state.
func TestRecreatedTopicIsNotDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		for i := range 700 {
			k.Write(Orders0, fmt.Sprint(i, strings.Repeat("x", 1000)), "1")
		}
		n := NewRaft().AddNode(t, k, "n1", withState, withIndexMemory(512<<10))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		time.Sleep(time.Minute)
		if all := n.StateTopics(); all[0].Message != state.StateTooLarge {
			t.Fatalf("%+v", all)
		}
		k.Do(func() { delete(k.Parts, Orders0) })
		n.TopicsChanged(TopicMap("orders", 1, 2))
		time.Sleep(time.Minute)
		if all := n.StateTopics(); all[0].Message != "" {
			t.Errorf("%+v", all)
		}
	})
}

// A disabled mapping is enabled again when there is room for it. Its source topic's index is already in memory, and
// must not be counted twice.
func TestDisabledMappingComesBack(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for i := range 130 {
			s.order(0, fmt.Sprint(i, strings.Repeat("x", 1000)), "anna")
		}
		n := s.start(t.TempDir(), "", nil, withIndexMemory(512<<10))
		time.Sleep(time.Minute)
		serviceOf(n).DisableState("mine")
		time.Sleep(2 * state.PolicyCheckInterval)
		if all := n.StateTopics(); all[0].Message != "" {
			t.Errorf("%+v", all)
		}
	})
}

// A page in order of change caches a change list in the index. That extra memory must not disable the state of a topic
// that only just fits.
func TestPagesByChangeDisableNoState(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Do(func() {
			for i := range 10_000 {
				s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: []byte(`{"c":"anna"}`)})
			}
		})
		large := s.start("", "", nil)
		time.Sleep(time.Minute)
		n := s.start("", "", nil, withIndexMemory(large.Store.Reserved()*21/20))
		time.Sleep(time.Minute)
		if _, err := n.StateKeys(Context(t), bridge.KeyQuery{Topic: "orders", Partitions: []int32{0}, Prefix: true, Order: bridge.ByChange, Most: 20}); err != nil {
			t.Fatal(err)
		}
		if memory := n.IndexMemory(); memory.Bytes <= memory.Limit {
			t.Fatalf("the page has left too little to show anything: %+v", memory)
		}
		time.Sleep(time.Minute)
		for _, topic := range n.StateTopics() {
			if topic.Message != "" {
				t.Errorf("%+v", topic)
			}
		}
	})
}
