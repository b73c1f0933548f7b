package bridge

import (
	"maps"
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

// Unlisted returns the counts of records that are in nobody's list, sorted by topic or mapping.
func (b *Bridge) Unlisted() (out []port.Unlisted) {
	all := b.replica.Unlisted()
	maps.Copy(all, b.state.Unlisted())
	for _, topic := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[topic]...)
	}
	return out
}

// WrongLists returns, in no order, other signs that lists differ from their tables. No text of a record
// is in their messages.
func (b *Bridge) WrongLists() []port.TopicWarning {
	return append(b.state.Warnings(), b.replica.MissingFormats()...)
}
