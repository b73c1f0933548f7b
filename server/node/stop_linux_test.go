package node

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A node that has stopped has no connection to Kafka. The connections that ask for offsets used to
// stay open until the process ended.
func TestStoppedNodeClosesKafkaConnections(t *testing.T) {
	t.Parallel()
	k := kafkatest.Fake(t, kfake.SeedTopics(1, "t"), kfake.NumBrokers(1))
	c := startCluster(t, &aKafka{brokers: k.Brokers()}, 1, "t", nil)
	if len(kafkatest.ConnectionsTo(t, k.Brokers()[0])) == 0 {
		t.Fatal("no connection is seen while the node runs")
	}
	c.stop(0)
	// kafka-go closes its connections in its own goroutines, and there is no way to wait for them.
	eventually(t, "the connections to Kafka to close", func() bool {
		return len(kafkatest.ConnectionsTo(t, k.Brokers()[0])) == 0
	})
}
