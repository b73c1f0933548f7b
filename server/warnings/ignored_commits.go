package warnings

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
)

// readCommitsTimeout limits the request for the consumer group's offsets at a node's start.
const readCommitsTimeout = 10 * time.Second

// LogIgnoredCommits warns if somebody has reset the consumer group with Kafka's own tool. That tool needs a group
// without members, so it is enough to look once, when the node starts. listed is closed when Kafka has listed its
// topics, and ready when the node is ready.
func (w *Watcher) LogIgnoredCommits(ctx context.Context, group *kafkaio.Group, listed, ready <-chan struct{}) {
	select {
	case <-listed:
	case <-ctx.Done():
		return
	}
	topics, _ := w.KafkaTopics()
	var partitions []bridge.TopicPartition
	for name, m := range topics {
		for i := int32(0); m.Exposed && i < m.Partitions; i++ {
			partitions = append(partitions, bridge.TopicPartition{Topic: name, Partition: i})
		}
	}
	asking, cancel := context.WithTimeout(ctx, readCommitsTimeout)
	defer cancel()
	commits, err := group.Committed(asking, partitions)
	if err != nil {
		return // The group reports its own failures.
	}
	select {
	case <-ready: // The ledgers are up to date.
	case <-ctx.Done():
		return
	}
	ignored := w.Bridge.IgnoredCommits(commits)
	if len(ignored) == 0 {
		return
	}
	first := slices.MinFunc(ignored, func(a, b bridge.IgnoredCommit) int {
		return cmp.Or(strings.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	w.Log.Warn().Str("consumer_group", w.Config.KafkaGroupID).Int("partitions", len(ignored)).
		Str("topic", first.TP.Topic).Int32("partition", first.TP.Partition).Int64("committed", int64(first.Committed)).
		Msg("another program has reset the consumer group's offsets, which the cluster ignores and overwrites. " +
			"To skip records or read them again, run: tidectl seek TOPIC -to latest|earliest|TIME")
}
