package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// compactOften makes Kafka compact a topic every few hundred milliseconds, and forget deletions at
// once.
var compactOften = map[string]string{
	"cleanup.policy": "compact", "segment.bytes": "1048576", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.001",
	"max.compaction.lag.ms": "100", "min.compaction.lag.ms": "0", "delete.retention.ms": "0",
}

// stateOf returns the state of a topic on a node: the newest value of each key.
func stateOf(t *testing.T, n *aNode, topic string, partitions int32) map[string]string {
	t.Helper()
	state := map[string]string{}
	for p := range partitions {
		tp := bridge.TopicPartition{Topic: topic, Partition: p}
		s, err := n.node.bridge.State(t.Context(), bridge.StateQuery{TP: tp, Prefix: true, Most: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Read(t.Context(), nil, func(run bridge.Replayed) error {
			for _, r := range run.Records {
				if was, again := state[string(r.Key)]; again {
					t.Errorf("key %s is %q and %q", r.Key, was, r.Value)
				}
				state[string(r.Key)] = string(r.Value)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	return state
}

// newest returns what a simple consumer holds after it has read the whole topic.
func newest(t *testing.T, k *aKafka, topic string) map[string]string {
	state := map[string]string{}
	for _, r := range kafkatest.ReadCommitted(t, k.brokers, topic) {
		if r.Value == nil {
			delete(state, string(r.Key))
		} else {
			state[string(r.Key)] = string(r.Value)
		}
	}
	return state
}

// Nodes that start before, during and after random changes, and an edge node, all know the newest
// record of each key, while Kafka compacts the topic all the time. It forgets deletions at once until
// the cluster has a majority: after that, a reader that is late by a second would miss some, and cannot
// know it (I9). The embedded Kafka does not compact here.
func TestStateWhileKafkaCompacts(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 2, compactOften)
		mine, err := bridge.ParseMapping("my-orders+state=" + topic + ":${value.customer}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := stoppedCluster(t, k, 3, topic, func(cfg *config.Config) { cfg.Mappings = []*bridge.Mapping{mine}; withEdges(cfg) })
		r := rand.New(rand.NewPCG(1, 2))
		cl := k.client(t)
		txn := kafkatest.NewTransactionalProducer(t, k.brokers, topic)
		change := func(n int) {
			var records []*kgo.Record
			for range n {
				x := &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "order-%d", r.IntN(300))}
				if r.IntN(4) > 0 {
					x.Value = fmt.Appendf(nil, `{"customer":%d,"n":%d}`, r.IntN(9), r.Uint32())
				}
				records = append(records, x)
			}
			if err := cl.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		for round := range 60 {
			if round == 25 {
				if err := kafkatest.Admin(k.brokers).SetTopicConfig(t.Context(), topic, map[string]string{"delete.retention.ms": "600000"}); err != nil {
					t.Fatal(err)
				}
			}
			if round%20 == 5 {
				c.start(round / 20)
			}
			change(50)
			txn.Abort(&kgo.Record{Topic: topic, Key: []byte("order-1"), Value: []byte(`{"customer":1,"n":"aborted"}`)})
			txn.Commit(&kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "order-%d", r.IntN(300)), Value: []byte(`{"customer":2}`)})
		}
		c.waitReady()
		c.addEdge("e1")
		c.waitIngested(topic)
		want := newest(t, k, topic)
		orders := make(map[string]string, len(want)) // by customer
		for key, value := range want {
			var order struct{ Customer int }
			if err := json.Unmarshal([]byte(value), &order); err != nil {
				t.Fatal(err)
			}
			orders[fmt.Sprintf("%d/%s", order.Customer, key)] = value
		}
		for _, n := range c.nodes {
			sameState(t, stateOf(t, n, topic, 2), want)
			sameState(t, stateOf(t, n, "my-orders", 2), orders)
		}
	})
}

func sameState(t *testing.T, got, want map[string]string) {
	t.Helper()
	for key, v := range want {
		if got[key] != v {
			t.Errorf("%s is %q, want %q", key, got[key], v)
		}
	}
	for key, v := range got {
		if _, there := want[key]; !there {
			t.Errorf("%s is %q, but was deleted", key, v)
		}
	}
}
