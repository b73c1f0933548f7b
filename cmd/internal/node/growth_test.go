package node

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/cmd/internal/config"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A topic gets a partition, and clients resume on nodes that have not learned of it from Kafka yet.
// Such a node used to leave the partition out, so these clients never got its first records.
func TestResumeWhereTheTopicHasNotGrown(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) { withEdges(cfg); cfg.Centrifuge = true })
		c.addEdge("e1")
		back := make(chan struct{})
		var there, away, sdks []*watcher
		for _, node := range []int{2, 3} {
			there = append(there, watch(t, "/"+topic+"/*", 0, func(int) string { return c.addr(node) }))
			from := func(i int) string {
				if i == 0 {
					return c.addr(0)
				}
				<-back
				return c.addr(node)
			}
			away = append(away, watch(t, "/"+topic+"/*", 0, from), watch(t, "/"+topic+"/key", 0, from), watchSSE(t, "/"+topic+"/*", from))
			sdks = append(sdks, watchSDK(t, "/"+topic+"/key", from))
		}
		record := func(partition int32, value string) *kafkatest.Record {
			return &kafkatest.Record{Topic: topic, Partition: partition, Key: []byte("key"), Value: []byte(value),
				Headers: []kgo.RecordHeader{{Key: recordID, Value: []byte(value)}}}
		}
		kafkatest.NewManualProducer(t, k.brokers).Produce(record(0, "0"))
		for _, w := range slices.Concat(away, sdks) {
			eventually(t, "the first record", func() bool { return w.count() == 1 })
			w.cut()
		}
		c.net.Hold("broker1", "n3", time.Minute)
		c.net.Hold("broker1", "e1", time.Minute)
		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), topic, 2); err != nil {
			t.Fatal(err)
		}
		kafkatest.NewManualProducer(t, k.brokers).Produce(record(1, "1"), record(1, "2"), record(1, "3"))
		for _, w := range there {
			eventually(t, "the records of the new partition", func() bool { return w.count() == 4 })
		}
		close(back)
		all, n := expected(t, k, topic, nil)
		for _, w := range away {
			compare(t, w, all, n)
		}
		for _, w := range sdks {
			checkSDK(t, k, w, topic, func(kafkatest.Record) bool { return true })
		}
	})
}
