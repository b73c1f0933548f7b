package kafkaio

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A node without topics for publishes does not ask for a producer id, because Kafka may refuse one
// to a user who may only read.
func TestNoProducerIDWithoutPublishTopics(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
		asked := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Observe: true, Count: -1})
		w := newWriter(t, Config{Brokers: k.Brokers()}, "a")
		w.Warm(nil)
		time.Sleep(time.Second) // long enough for a request that must not come
		if n := asked.Hits(); n > 0 {
			t.Errorf("asked %d times with nothing to publish to", n)
		}
		w.Warm([]bridge.TopicPartition{tp("a", 0)})
		waitFor(t, "an id, ahead of the first record", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.generation == 1
		})
		w.produce(tp("a", 0), "x")
		if n := asked.Hits(); n != 1 {
			t.Errorf("asked %d times for one id", n)
		}
	})
}

// If Kafka refuses the producer id, publishes fail at once, without a new request to Kafka for
// each. They succeed soon after the right is granted.
func TestProducerWithoutTheRight(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
		no := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.ClusterAuthorizationFailed, Count: -1})
		w := newWriter(t, Config{Brokers: k.Brokers()}, "a")
		start := time.Now()
		w.Warm([]bridge.TopicPartition{tp("a", 0)})
		for range 50 {
			_, err := w.try(tp("a", 0), "no", waitTimeout)
			var rejected *bridge.RejectedError
			if !errors.As(err, &rejected) || !rejected.Forbidden || !errors.Is(err, kafka.ClusterAuthorizationFailed) {
				t.Fatalf("error %v", err)
			}
		}
		if n, most := no.Hits(), 1+int(time.Since(start)/refusedPause); n > most {
			t.Errorf("Kafka was asked %d times, want %d at most", n, most)
		}
		no.Remove()
		waitFor(t, "a publish to go through", func() bool {
			_, err := w.try(tp("a", 0), "yes", waitTimeout)
			return err == nil
		})
		wantValues(t, k.Brokers(), "a", "yes")
	})
}

// The first bootstrap address accepts connections but never answers. The producer must get its id
// from another broker. Before, it spent all its time on the first address, and no publish was
// written.
func TestProducerIDPastASilentBroker(t *testing.T) {
	k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	w := newWriter(t, Config{Brokers: append([]string{silent.Addr().String()}, k.Brokers()...)}, "a")
	w.produce(tp("a", 0), "x")
}

// Long after a node's start, its bootstrap addresses may all be out of date. Then the node uses the
// addresses that brokers have named. Before, it did so only for metadata: it got no new producer id
// and could not join the consumer group again.
func TestBootstrapAddressesThatMoved(t *testing.T) {
	k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
	old := brokerProxy(t, k.Brokers()[0])
	w := newWriter(t, Config{Brokers: []string{old.Addr()}}, "a")
	old.Refuse()
	w.produce(tp("a", 0), "x")
	g, err := NewGroup(GroupConfig{Client: w.client, GroupID: "g", Node: "n",
		Coordinator: func(bridge.TopicPartition) (bridge.NodeID, bool) { return "n", true }})
	must(t, err)
	defer g.Close(t.Context())
	g.SetTopics(map[string]int32{"a": 1})
	waitFor(t, "the membership", func() bool { _, joined := g.Assigned(); return joined })
}
