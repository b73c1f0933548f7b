package state

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// Compaction keeps a deletion only for the topic's delete.retention.ms. Whoever does not read the topic
// for longer may miss one, and would keep its key for ever. Such a table is stale. That alone does no
// harm: as long as each offset has its record, nothing was removed. But a stale table that meets a hole
// must forget all, and read the topic again (invariant 6).

const (
	// defaultDeleteRetention is Kafka's default of delete.retention.ms.
	defaultDeleteRetention = 24 * time.Hour
	// minDeleteRetention is the least time for which Kafka is expected to keep a deletion. No consumer can rely on
	// a shorter one.
	minDeleteRetention = 5 * watchInterval
	// minStall is how long a build that began with nothing must at least go without records to become stale.
	// Kafka's quotas, and logs whose last records are gone, cause shorter waits in every build. If those
	// counted, the build could start again for ever.
	minStall = time.Minute
)

// hasOffsetGaps reports whether offsets of a run have no record. Compaction may have removed them.
func hasOffsetGaps(batch *rowfile.Batch) bool {
	return port.Offset(len(batch.Records)) < batch.To.Next-batch.From
}

// isStale reports whether the table has not followed Kafka for so long that it may have missed a
// deletion.
func (t *table) isStale() bool {
	deleteRetention := time.Duration(t.deleteRetention.Load())
	syncedAt := t.syncedAt.Load()
	return deleteRetention > 0 && !syncedAt.IsZero() && time.Since(*syncedAt) > max(deleteRetention, minDeleteRetention)
}

// detectStall lets a table that has begun with nothing become stale, if its build has got no records for too
// long. It has never followed Kafka, so the time of its last records is stored in followed instead.
func (t *table) detectStall() {
	syncedAt := t.syncedAt.Load()
	last := t.lastBatchAt.Load()
	if syncedAt.IsZero() && last != nil && time.Since(*last) > max(time.Duration(t.deleteRetention.Load()), minStall) {
		t.syncedAt.CompareAndSwap(syncedAt, last)
	}
}

// discardStale ends the round, and makes the next one start with nothing.
func (g *generation) discardStale() {
	if !g.mustRebuild.Swap(true) {
		g.log.Warn().Dur("keeps_ms", time.Duration(g.deleteRetention.Load())).
			Msg("the topic was not read for longer than its delete.retention.ms, so deletions may be missing: reading it from Kafka again")
	}
	g.interrupt()
}
