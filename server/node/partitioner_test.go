package node

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// /status says that a producer chooses other partitions than publishes, unless the node has the
// setting that agrees.
func TestStatusWarnsOfAnotherPartitioner(t *testing.T) {
	t.Parallel()
	for _, librdkafka := range []bool{false, true} {
		simnet.Bubble(t, func(t *testing.T) {
			k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
			k.create(t, "orders", 3, nil)
			c := startCluster(t, k, 1, "orders", func(cfg *config.Config) { cfg.PublishTopics, cfg.Librdkafka = cfg.Topics, librdkafka })
			record := order("1", "new")
			record.Partition = 2 // by its CRC-32; murmur2 chooses 0
			kafkatest.NewManualProducer(t, k.brokers).Produce(record)
			c.waitIngested("orders")
			time.Sleep(time.Second) // the node looks at the keys after it has taken the records in
			_, body := c.nodes[0].ask("/status")
			if warns := !strings.Contains(body, `"warnings": []`); warns == librdkafka || warns && !strings.Contains(body, "TIDEWIRE_KAFKA_PARTITIONER=librdkafka") {
				t.Errorf("with librdkafka %v: %s", librdkafka, body)
			}
		})
	}
}
