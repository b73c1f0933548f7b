package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// This file has the ways in which a client could keep a key that is gone, or lack one that exists.

var compacted = map[string]string{"cleanup.policy": "compact"}

// order returns a record of the topic orders. An empty value deletes the key.
func order(key, value string) *kafkatest.Record {
	r := &kafkatest.Record{Topic: "orders", Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	return r
}

// movers returns keys that belong to the added partition when a topic grows from one to two.
func movers(n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprint("o", i); bridge.PartitionFor([]byte(key), 2) == 1 {
			keys = append(keys, key)
		}
	}
	return keys
}

// afterBreak is a dial whose second attempt waits until back is closed.
func afterBreak(t *testing.T, addr string, back <-chan struct{}) func(int) string {
	return func(attempt int) string {
		if attempt > 0 {
			select {
			case <-back:
			case <-t.Context().Done():
			}
		}
		return addr
	}
}

// While a client is offline, the topic grows and a key is deleted in the added partition. The
// client had nothing of that partition, so it used to get no deletions from there.
func TestKeyDeletedInAnAddedPartition(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k, keys, back := &aKafka{brokers: kafkatest.Fake(t).Brokers()}, movers(2), make(chan struct{})
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 1, "orders", nil)
		kafkatest.NewProducer(t, k.brokers).Produce(order(keys[0], "1"), order(keys[1], "2"))
		clients := []*stateClient{holdState(t, "/orders/*", afterBreak(t, c.addr(0), back)), holdState(t, "/orders/"+keys[0], afterBreak(t, c.addr(0), back))}
		for _, sc := range clients {
			sc.await(map[string]string{"/orders/" + keys[0]: "1", "/orders/" + keys[1]: "2"})
			sc.cut(false)
		}
		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), "orders", 2); err != nil {
			t.Fatal(err)
		}
		kafkatest.NewProducer(t, k.brokers).Produce(order(keys[0], ""))
		c.waitIngested("orders")
		close(back)
		for _, sc := range clients {
			sc.await(map[string]string{"/orders/" + keys[1]: "2"})
		}
	})
}

// Soon after a topic has grown, the cache still has the record of a deleted key in its former
// partition. A new client used to get it from there.
func TestCachedRecordOfAKeyThatMoved(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k, key := &aKafka{brokers: kafkatest.Fake(t).Brokers()}, movers(1)[0]
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 1, "orders", nil)
		p := kafkatest.NewProducer(t, k.brokers)
		for _, r := range []*kafkatest.Record{order("a", "1"), order("b", "2"), order(key, "3")} {
			p.Produce(r) // a batch each, so that the client's list is read in several steps
		}
		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), "orders", 2); err != nil {
			t.Fatal(err)
		}
		kafkatest.NewProducer(t, k.brokers).Produce(order(key, ""))
		c.waitIngested("orders")
		holdState(t, "/orders/*", func(int) string { return c.addr(0) }).await(map[string]string{"/orders/a": "1", "/orders/b": "2"})
	})
}

// A topic grew before the cluster started. Keys that have not changed since are in their former
// partition, which also has outdated records of the others.
func TestStateOfATopicThatGrewBeforeTheCluster(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k, keys := &aKafka{brokers: kafkatest.Fake(t).Brokers()}, movers(3)
		k.create(t, "orders", 1, compacted)
		kafkatest.NewProducer(t, k.brokers).Produce(order(keys[0], "1"), order(keys[1], "2"), order(keys[2], "3"))
		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), "orders", 2); err != nil {
			t.Fatal(err)
		}
		kafkatest.NewProducer(t, k.brokers).Produce(order(keys[1], "4"), order(keys[2], ""))
		c := startCluster(t, k, 1, "orders", nil)
		for _, key := range append(keys, "*") {
			sc := holdState(t, "/orders/"+key, func(int) string { return c.addr(0) })
			sc.await(map[string]string{"/orders/" + keys[0]: "1", "/orders/" + keys[1]: "4"})
		}
	})
}

// While a client is offline, a key is deleted, Kafka forgets that, and the node fills its cache
// from Kafka again. The cache then reaches back to the client's position, but lacks the deletion.
func TestDeletionThatAFilledCacheLacks(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake, back := kafkatest.Fake(t), make(chan struct{})
		k := &aKafka{brokers: fake.Brokers()}
		k.create(t, "orders", 1, map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "0"})
		c := startCluster(t, k, 1, "orders", nil)
		p := kafkatest.NewProducer(t, k.brokers)
		p.Produce(order("a", "1"), order("b", "2"))
		sc := holdState(t, "/orders/*", afterBreak(t, c.addr(0), back))
		sc.await(map[string]string{"/orders/a": "1", "/orders/b": "2"})
		sc.cut(false)
		p.Produce(order("b", ""))
		p.Produce(order("c", "3"))
		c.waitIngested("orders")
		c.stop(0)
		time.Sleep(time.Second)
		fake.Compact()
		c.nodes[0].cfg.DataDir = t.TempDir()
		c.start(0)
		c.waitReady()
		close(back)
		sc.await(map[string]string{"/orders/a": "1", "/orders/c": "3"})
	})
}

// The index of a mapping outgrows the node's memory. Without it the node cannot say which orders
// leave a subject, so clients must not go on with their lists.
func TestStateEndsWithItsIndex(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, nil)
		c := startCluster(t, k, 1, "orders", func(cfg *config.Config) { cfg.CacheBytes, cfg.Mappings = 4<<20, []*bridge.Mapping{mine(t)} })
		p := kafkatest.NewProducer(t, k.brokers)
		p.Produce(order("a", `{"customer":7}`))
		sc := holdState(t, "/mine/7/*", func(int) string { return c.addr(0) })
		sc.await(map[string]string{"/mine/7/a": `{"customer":7}`})
		plain := watch(t, "/mine/8/*", 0, func(int) string { return c.addr(0) })
		for i := range 3000 {
			p.Produce(order(fmt.Sprint(i, strings.Repeat("x", 400)), `{"customer":9}`))
		}
		eventually(t, "the index to be dropped", func() bool { view, _ := c.nodes[0].node.bridge.Topic("mine"); return !view.State })
		p.Produce(order("a", `{"customer":8}`))
		eventually(t, "the client to learn that there is no state", func() bool {
			sc.mu.Lock()
			defer sc.mu.Unlock()
			return sc.refusal == "no_state"
		})
		eventually(t, "a client without state to get the record", func() bool { return plain.count() == 1 })
	})
}
