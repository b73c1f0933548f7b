package node

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// readCommitsTimeout limits the request for the consumer group's offsets at a node's start.
const readCommitsTimeout = 10 * time.Second

// logIgnoredCommits warns if somebody has reset the consumer group with Kafka's own tool. That tool needs a group
// without members, so it is enough to look once, when the node starts.
func (n *Node) logIgnoredCommits(ctx context.Context) {
	select {
	case <-n.topicsListed:
	case <-ctx.Done():
		return
	}
	var partitions []bridge.TopicPartition
	for name, m := range *n.kafkaTopics.Load() {
		for i := int32(0); m.Exposed && i < m.Partitions; i++ {
			partitions = append(partitions, bridge.TopicPartition{Topic: name, Partition: i})
		}
	}
	asking, cancel := context.WithTimeout(ctx, readCommitsTimeout)
	defer cancel()
	commits, err := n.group.Committed(asking, partitions)
	if err != nil {
		return // The group reports its own failures.
	}
	select {
	case <-n.ready: // The ledgers are up to date.
	case <-ctx.Done():
		return
	}
	ignored := n.bridge.IgnoredCommits(commits)
	if len(ignored) == 0 {
		return
	}
	first := slices.MinFunc(ignored, func(a, b bridge.IgnoredCommit) int {
		return cmp.Or(strings.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	n.log.Warn().Str("consumer_group", n.cfg.KafkaGroupID).Int("partitions", len(ignored)).
		Str("topic", first.TP.Topic).Int32("partition", first.TP.Partition).Int64("committed", int64(first.Committed)).
		Msg("another program has reset the consumer group's offsets, which the cluster ignores and overwrites. " +
			"To skip records or read them again, run: tidectl seek TOPIC -to latest|earliest|TIME")
}
