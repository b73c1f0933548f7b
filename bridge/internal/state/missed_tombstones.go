package state

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file detects that a table may have missed a deletion. Kafka's log compaction keeps a tombstone only for the
// topic's delete.retention.ms. A consumer that falls further behind may miss it, and would keep the deleted key for
// ever. The much shorter limit on the lag of a permission table is a separate matter: see freshness.go.
//
// Such a lag alone is harmless: as long as every offset has its record, Kafka has removed nothing. But a table that is
// so far behind and meets an offset gap must discard its state and read the topic again (invariant 6).

const (
	// defaultDeleteRetention is Kafka's default for delete.retention.ms.
	defaultDeleteRetention = 24 * time.Hour
	// minDeleteRetention is the shortest time for which Kafka is assumed to keep a tombstone, whatever the topic's
	// setting says. No consumer could rely on a shorter one.
	minDeleteRetention = 5 * watchInterval
	// minBuildStall is the shortest time without records after which a build from scratch may have missed a tombstone.
	// Kafka's quotas, and logs whose last records were removed, cause shorter waits in every build. If those counted, the
	// build could restart for ever.
	minBuildStall = time.Minute
)

// hasOffsetGaps reports whether some offsets in a batch's range have no record. Kafka's log compaction may have removed
// them.
func hasOffsetGaps(batch *rowfile.Batch) bool {
	return port.Offset(len(batch.Records)) < batch.To.Next-batch.From
}

// exceedsDeleteRetention reports whether the table was last up to date with Kafka more than delete.retention.ms ago,
// so that it may have missed a tombstone.
func (t *table) exceedsDeleteRetention() bool {
	deleteRetention := time.Duration(t.deleteRetention.Load())
	syncedAt := t.syncedAt.Load()
	return deleteRetention > 0 && !syncedAt.IsZero() && time.Since(*syncedAt) > max(deleteRetention, minDeleteRetention)
}

// detectStall sets syncedAt to the time of the last batch if a build from scratch has got no records for too long. Such
// a table has never been up to date, so exceedsDeleteRetention would otherwise have no time to measure from.
func (t *table) detectStall() {
	syncedAt := t.syncedAt.Load()
	last := t.lastBatchAt.Load()
	if syncedAt.IsZero() && last != nil && time.Since(*last) > max(time.Duration(t.deleteRetention.Load()), minBuildStall) {
		t.syncedAt.CompareAndSwap(syncedAt, last)
	}
}

// discardAndRebuild ends the generation, and makes the next one rebuild the state from scratch.
func (g *generation) discardAndRebuild() {
	if g.validity.degrade(mustRebuild) {
		g.log.Warn().Dur("keeps_ms", time.Duration(g.deleteRetention.Load())).
			Msg("the topic was not read for longer than its delete.retention.ms, so deletions may be missing: reading it from Kafka again")
	}
	g.interrupt()
}
