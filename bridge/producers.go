package bridge

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file notices what producers do that makes lists wrong or empty.

// partitioner returns the partitioner of this node's publishes.
func (b *Bridge) partitioner() partitioner {
	if b.cfg.Librdkafka {
		return librdkafkaPartitioner
	}
	return javaPartitioner
}

func (b *Bridge) checkPartitioner(tp TopicPartition, records []Record) {
	m, _ := b.replica.TopicMeta(tp.Topic)
	if warning := b.disagreements.check(b.partitioner(), m, tp, records); warning != "" {
		b.log.Warn().Str("topic", tp.Topic).Int32("partition", tp.Partition).Msg(warning)
	}
}

// TopicWarnings returns, sorted, the topics in which this node has seen producers disagree with its
// publishes. A node looks at the partitions that it coordinates.
func (b *Bridge) TopicWarnings() []port.TopicWarning {
	return b.disagreements.warnings(b.partitioner(), b.replica.TopicMeta)
}

// checkKeys notices a topic in TIDEWIRE_STATE whose records have had no key so far. Other topics
// with state are compacted, and Kafka refuses such records for them.
func (b *Bridge) checkKeys(topic string, records []Record) {
	if len(records) == 0 || b.cfg.NoState || b.cfg.State == nil {
		return
	}
	if keyless, known := b.keyless.Load(topic); known && !keyless.(bool) {
		return
	}
	if !b.cfg.State(topic) || slices.ContainsFunc(records, func(r Record) bool { return r.Key != nil }) {
		b.keyless.Store(topic, false)
	} else {
		b.keyless.LoadOrStore(topic, true)
	}
}

// EmptyLists returns, in no order, the topics whose records reach no list, with the reason.
func (b *Bridge) EmptyLists() []port.TopicWarning {
	out := b.replica.Unmatched()
	for key, keyless := range b.keyless.Range {
		topic := key.(string)
		if _, exists := b.replica.TopicMeta(topic); !exists {
			b.keyless.Delete(topic)
		} else if keyless.(bool) {
			out = append(out, port.TopicWarning{Topic: topic, Message: "the records of topic " + topic + " have no keys, and a state has the newest record of each key: let the producer set them"})
		}
	}
	return out
}
