package bridge_test

import (
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
)

func asLibrdkafka(c *bridge.Config) { c.Librdkafka = true }

func byCRC(key []byte, partitions int32) int32 {
	return int32(crc32.ChecksumIEEE(key) % uint32(partitions))
}

// sevenPartitions returns a node that coordinates a topic with seven partitions.
func sevenPartitions(t *testing.T, k *Kafka, r *Raft, opts ...Option) *Node {
	n := r.AddNode(t, k, "n1", opts...)
	n.TopicsChanged(TopicMap("orders", 7, 1))
	n.TakeLead()
	return n
}

// Publishes go where kafka-go's copy of librdkafka's partitioner puts them. An empty key is no key.
func TestPublishesAsLibrdkafka(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n, unchanged := sevenPartitions(t, k, r, asLibrdkafka), r.AddNode(t, k, "n2")
	unchanged.TopicsChanged(TopicMap("orders", 7, 1))
	if v, _ := n.Topic("orders"); !v.Scattered {
		t.Error("a subscription to a key would only read its murmur2 partition")
	}
	empty := map[int32]bool{}
	for i := range 40 {
		req := Pub(fmt.Sprint("m", i), "v")
		req.Key = fmt.Append(nil, "key-", i)
		want := kafka.CRC32Balancer{}.Balance(kafka.Message{Key: req.Key}, 0, 1, 2, 3, 4, 5, 6)
		if got := MustPublish(t, n.Bridge, req).Partition; got != int32(want) {
			t.Errorf("%s went to partition %d, want %d", req.Key, got, want)
		}
		req.Key, req.Mid = []byte{}, fmt.Sprint("e", i)
		empty[MustPublish(t, n.Bridge, req).Partition] = true
	}
	if len(empty) < 2 {
		t.Errorf("empty keys went to %v", empty)
	}
	Eventually(t, func() bool { v, _ := unchanged.Topic("orders"); return v.Scattered },
		func() string { return "a node without the setting looks for keys in their murmur2 partitions" })
}

// While the nodes get the setting one by one, a repeat may reach one that chooses another partition.
func TestPublishRepeatedWithAnotherPartitioner(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n, changed := sevenPartitions(t, k, r), r.AddNode(t, k, "n2", asLibrdkafka)
	changed.TopicsChanged(TopicMap("orders", 7, 1))
	req := Pub("m", "a")
	for bridge.PartitionFor(req.Key, 7) == byCRC(req.Key, 7) {
		req.Key = append(req.Key, 'k')
	}
	first := MustPublish(t, n.Bridge, req)
	changed.WantShown(bridge.TopicPartition{Topic: "orders", Partition: first.Partition}, "a@1,1")
	if again := MustPublish(t, changed.Bridge, req); !again.Duplicate || again.Partition != first.Partition {
		t.Errorf("%+v", again)
	}
}

// A node warns once if producers choose other partitions than its publishes, and names the setting
// that would agree.
func TestProducersThatDisagree(t *testing.T) {
	type choice = func(key []byte, partitions int32) int32
	smaller := func(c choice) choice { return func(key []byte, _ int32) int32 { return c(key, 4) } }
	last := func(_ []byte, partitions int32) int32 { return partitions - 1 }
	for name, c := range map[string]struct {
		librdkafka, closed bool // closed: nobody may publish
		producers          []choice
		want               string
	}{
		"Java":                      {producers: []choice{bridge.PartitionFor}},
		"Java, before it grew":      {producers: []choice{smaller(bridge.PartitionFor)}},
		"librdkafka":                {producers: []choice{byCRC}, want: "TIDEWIRE_KAFKA_PARTITIONER=librdkafka would agree"},
		"librdkafka, no publishes":  {closed: true, producers: []choice{byCRC}},
		"librdkafka, as configured": {librdkafka: true, producers: []choice{byCRC, smaller(byCRC)}},
		"Java, not as configured":   {librdkafka: true, producers: []choice{bridge.PartitionFor}, want: "TIDEWIRE_KAFKA_PARTITIONER=murmur2 would agree"},
		"a third one":               {producers: []choice{byCRC, last, byCRC}, want: "no value of TIDEWIRE_KAFKA_PARTITIONER agrees"},
	} {
		t.Run(name, func(t *testing.T) {
			k, log := NewKafka(), &printed.Text{}
			n := NewRaft().AddNode(t, k, "n1", func(cfg *bridge.Config) { cfg.Librdkafka, cfg.Log = c.librdkafka, zerolog.New(log) })
			topics := TopicMap("orders", 7, 1)
			meta := topics["orders"]
			meta.Publish = !c.closed
			topics["orders"] = meta
			n.TopicsChanged(topics)
			n.TakeLead()
			write := func(partition int32, key string) {
				tp := bridge.TopicPartition{Topic: "orders", Partition: partition}
				n.WantNext(tp, k.Write(tp, key, "v")+1)
			}
			write(6, "")
			for _, choose := range c.producers {
				for i := range 20 {
					key := fmt.Sprint("key-", i)
					write(choose([]byte(key), 7), key)
				}
			}
			got, want := n.TopicWarnings(), min(len(c.want), 1)
			if len(got) != want || want > 0 && (got[0].Topic != "orders" || !strings.Contains(got[0].Message, c.want)) {
				t.Errorf("%+v, want %q", got, c.want)
			}
			if lines := log.Count(`"warn"`, "other partitions than publishes"); lines != want {
				t.Errorf("%d warnings in %v", lines, log)
			}
		})
	}
}
