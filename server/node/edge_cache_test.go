package node

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A new edge node copies the cache of the voters. It does not need Kafka for that: here, Kafka has
// already deleted the records.
func TestEdgeBeginsWithTheVotersCache(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 3, topic, withEdges)
		produce(t, k, topic, 3, 100, "old")
		c.waitIngested(topic)
		before := watch(t, "/"+topic+"/*", 60, func(int) string { return c.addr(0) })
		eventually(t, "the records from a voter", func() bool { return before.count() == 60 })
		if err := fake.DeleteRecords(topic, 0, 100); err != nil {
			t.Fatal(err)
		}
		e := c.addEdge("e1")
		after := watch(t, "/"+topic+"/*", 60, func(int) string { return e.node.Addr() })
		eventually(t, "the records from the edge node", func() bool { return after.count() == 60 })
		produce(t, k, topic, 3, 10, "new")
		for _, w := range []*watcher{before, after} {
			eventually(t, "new records", func() bool { return w.count() == 70 })
		}
	})
}
