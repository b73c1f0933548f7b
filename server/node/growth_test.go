package node

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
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

// Growth moves a key to another of the topic's original partitions, and its record there leaves the cache while the key's
// clients are away. They get it from Kafka, also at a node that has started since.
func TestResumeAfterGrowthHasMovedTheKey(t *testing.T) {
	t.Parallel()
	for _, sizes := range [][]int32{{5}, {5, 6, 8}} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			t.Parallel()
			simnet.Bubble(t, func(t *testing.T) { resumeAfterGrowth(t, sizes) })
		})
	}
}

func resumeAfterGrowth(t *testing.T, sizes []int32) {
	const original = 4
	key := []byte("k1") // It is in partition 1 of 4, 2 of 5, 5 of 6, and 1 of 8.
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, original, nil)
	c := startCluster(t, k, 3, topic, func(cfg *config.Config) { withEdges(cfg); cfg.Centrifuge, cfg.CacheTTL = true, time.Second })
	c.addEdge("e1")
	back := make(chan struct{})
	returnTo := func(node int) func(int) string {
		return func(attempt int) string {
			if attempt == 0 {
				return c.addr(0)
			}
			<-back
			return c.addr(node)
		}
	}
	produce := func(size int32) {
		value := fmt.Append(nil, size)
		kafkatest.NewManualProducer(t, k.brokers).Produce(&kafkatest.Record{Topic: topic, Partition: bridge.PartitionFor(key, size),
			Key: key, Value: value, Headers: []kgo.RecordHeader{{Key: recordID, Value: value}}})
		c.waitIngested(topic)
	}
	subject := "/" + topic + "/" + string(key)
	exact := []*watcher{watch(t, subject, 0, returnTo(0)), watch(t, subject, 0, returnTo(3)), watch(t, subject, 0, returnTo(4)), watchSSE(t, subject, returnTo(0))}
	sdk := watchSDK(t, subject, returnTo(0))
	produce(original)
	for _, w := range append([]*watcher{sdk}, exact...) {
		eventually(t, "the first record", func() bool { return w.count() == 1 })
		w.cut()
	}
	for _, size := range sizes {
		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), topic, int(size)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		produce(size)
	}
	c.addEdge("e2")
	c.waitEvicted(topic)
	close(back)

	all, n := expected(t, k, topic, nil)
	checkSDK(t, k, sdk, topic, func(kafkatest.Record) bool { return true })
	for _, w := range exact {
		compare(t, w, all, n)
		if gaps := w.gapList(); len(gaps) > 0 {
			t.Errorf("a client that has missed nothing got the gaps %+v", gaps)
		}
	}
}
