package warnings

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// LogSkipped logs for how many partitions TIDEWIRE_KAFKA_START has no effect, because they were
// started before.
func (w *Watcher) LogSkipped(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	skipped := w.Bridge.Skipped(ctx)
	if len(skipped) == 0 {
		return
	}
	first := slices.MinFunc(skipped, func(a, b bridge.Skipped) int {
		return cmp.Or(strings.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	w.Log.Warn().Str("variable", "TIDEWIRE_KAFKA_START").Stringer("value", w.Config.Start).Int("partitions", len(skipped)).
		Str("topic", first.TP.Topic).Int32("partition", first.TP.Partition).Int64("begun_at", int64(first.Begun)).Int64("would_begin_at", int64(first.Policy)).
		Msg("the setting has no effect on partitions that the cluster has already started, or that the consumer group has committed: clients do not get older records. " +
			"To read them, run: tidectl seek TOPIC -to earliest")
}
