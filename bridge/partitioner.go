package bridge

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A partitioner chooses a key's partition as one family of Kafka's producers does. Its value is that of
// TIDEWIRE_KAFKA_PARTITIONER.
type partitioner string

const (
	javaPartitioner partitioner = "murmur2"
	// librdkafkaPartitioner is that library's default, consistent_random: the key's CRC-32.
	librdkafkaPartitioner partitioner = "librdkafka"
)

func (p partitioner) other() partitioner {
	if p == librdkafkaPartitioner {
		return javaPartitioner
	}
	return librdkafkaPartitioner
}

// hash returns the number whose remainder is the key's partition. ok is false if the record may go
// to any partition: without a key, and with librdkafka also with an empty one.
func (p partitioner) hash(key []byte) (h uint32, ok bool) {
	if p == librdkafkaPartitioner {
		return crc32.ChecksumIEEE(key), len(key) > 0
	}
	return port.Murmur2(key) & 0x7fffffff, key != nil
}

// disagreements has the topics whose producers put keys into other partitions than publishes do.
// Kafka then keeps no order between the two, and compaction keeps a record of each.
type disagreements struct {
	mu      sync.Mutex
	byTopic map[string]disagreement
}

type disagreement struct {
	id         port.TopicID
	partitions int32 // when it was seen. It says nothing about a topic that has grown since
	// otherAgrees: the other partitioner would have chosen as the producers did, for all those keys.
	otherAgrees bool
}

func (d disagreement) of(m port.TopicMeta) bool { return d.id == m.ID && d.partitions == m.Partitions }

func (d disagreement) message(topic string, other partitioner) string {
	advice := "no value of TIDEWIRE_KAFKA_PARTITIONER agrees with all of them: let them use Java's partitioner (murmur2) or librdkafka's"
	if d.otherAgrees {
		advice = fmt.Sprintf("TIDEWIRE_KAFKA_PARTITIONER=%s would agree with them", other)
	}
	return fmt.Sprintf("producers of topic %s put keys into other partitions than publishes do, so a key's records have no order; %s", topic, advice)
}

// check compares where producers have put their keys with where publishes would. It returns a warning
// once for each topic, else "". The keys must be as they are in Kafka.
func (all *disagreements) check(used partitioner, m port.TopicMeta, tp port.TopicPartition, records []port.Record) (warning string) {
	if !m.Publish || m.Partitions < 2 || tp.Partition >= m.Partitions {
		return ""
	}
	other := used.other()
	found, otherAgrees := false, true
	for i := 0; i < len(records) && otherAgrees; i++ {
		r := &records[i]
		h, _ := used.hash(r.Key)
		if len(r.Key) == 0 || choseEver(h, tp.Partition, m.Partitions) || isPublish(r) {
			continue
		}
		h, _ = other.hash(r.Key)
		found, otherAgrees = true, choseEver(h, tp.Partition, m.Partitions)
	}
	if !found {
		return ""
	}
	all.mu.Lock()
	d, known := all.byTopic[tp.Topic]
	known = known && d.of(m)
	if known {
		otherAgrees = otherAgrees && d.otherAgrees
	}
	d = disagreement{m.ID, m.Partitions, otherAgrees}
	if all.byTopic == nil {
		all.byTopic = make(map[string]disagreement)
	}
	all.byTopic[tp.Topic] = d
	all.mu.Unlock()
	if known {
		return ""
	}
	return d.message(tp.Topic, other)
}

// choseEver reports whether a hash leads to a partition, now or when the topic had fewer of them:
// a record may be from that time, and producers take minutes to notice new partitions.
func choseEver(hash uint32, partition, partitions int32) bool {
	for n := partitions; n > partition; n-- {
		if hash%uint32(n) == uint32(partition) {
			return true
		}
	}
	return false
}

// isPublish reports whether a node has marked a record as its own. That node may still have had
// another setting.
func isPublish(r *port.Record) bool {
	return slices.ContainsFunc(r.Headers, func(h port.Header) bool { return strings.HasPrefix(h.Key, port.HeaderReserved) })
}

// warnings returns, sorted, the disagreements of topics that still are as they were then.
func (all *disagreements) warnings(used partitioner, meta func(topic string) (port.TopicMeta, bool)) (out []port.TopicWarning) {
	all.mu.Lock()
	seen := maps.Clone(all.byTopic)
	all.mu.Unlock()
	for topic, d := range seen {
		if m, ok := meta(topic); ok && d.of(m) {
			out = append(out, port.TopicWarning{Topic: topic, Key: "partitioner", Message: d.message(topic, used.other())})
		}
	}
	slices.SortFunc(out, func(x, y port.TopicWarning) int { return cmp.Compare(x.Topic, y.Topic) })
	return out
}
