package state

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// build is the second phase of a generation. It indexes the records that the ledgers have already read, waits for the
// ledgers to reach Kafka's end offsets, and then starts serving the state to clients.
func (g *generation) build() error {
	if err := g.runBuilders(g.catchUp); err != nil {
		return err
	}
	bounds, err := g.fetchBoundsWithRetry()
	if err != nil {
		return err
	}
	hasGaps := g.markOffsetGaps(bounds)
	if g.syncedAt.Load().IsZero() {
		// The build started from scratch, so the indexes count as up to date as of the last batch that they got.
		g.syncedAt.Store(cmp.Or(g.lastBatchAt.Load(), &bounds.at))
	}
	// If the ledgers do not reach Kafka's end offsets in time, the build ends anyway. A Raft group may have no leader,
	// and an outdated state is better than none.
	if g.awaitCatchUp(bounds, hasGaps) {
		g.syncedAt.Store(&bounds.at)
		g.verifiedAt.Store(&bounds.at)
		g.expire(bounds)
	}
	g.rebuildIfTombstonesLost()
	g.svc.compareSettings(g.ctx) // A difference in settings must be known before any client resumes.
	if err := g.ctx.Err(); err != nil {
		return err
	}
	g.offsetGaps.Clear()
	clear(g.startedEmpty)
	g.startServing()
	// reclaimMemory may have evicted tombstones since the check above. That is harmless, because the whole topic had
	// been read by then.
	g.tombstonesEvicted.Store(false)
	return nil
}

// awaitCatchUp reports whether the indexes reach the end offsets in bounds in time. It waits longer if the state would
// otherwise be worse than that of the other nodes, which lag too:
//
//   - With offset gaps, log compaction may have removed a record in favour of a newer one that the ledger has not read
//     yet. Until it has, the index lacks that key entirely.
//   - Indexes that were just loaded may have keys that the other nodes have expired hours ago. These cannot be removed
//     yet, because an unread record may have replaced them.
func (g *generation) awaitCatchUp(bounds *offsetBounds, hasGaps bool) bool {
	if g.awaitBounds(bounds, watchInterval) {
		return true
	}
	hasExpired := g.ctx.Err() == nil && g.hasExpiredKeys(bounds)
	g.isExpiryPending.Store(hasExpired)
	waitsLonger := hasGaps || hasExpired && !g.afterGrowth
	return waitsLonger && g.awaitBounds(bounds, raftCatchUpTimeout-watchInterval)
}

// fetchBoundsWithRetry fetches the topic's offset bounds from Kafka, and retries until it succeeds. It fails only if
// the generation ends.
func (g *generation) fetchBoundsWithRetry() (*offsetBounds, error) {
	for {
		bounds, err := g.fetchBounds(replica.ResolveTimeout)
		if err == nil {
			return bounds, nil
		}
		g.logRetry(err)
		if err := mono.Sleep(g.ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// logRetry logs a Kafka error that will be retried. The log line is throttled.
func (g *generation) logRetry(err error) {
	if g.ctx.Err() == nil && g.warnings.Allow(logInterval) {
		g.log.Warn().Err(err).Msg("cannot index the topic's keys yet, will try again")
	}
}

// markOffsetGaps handles the partitions in which the build met offset gaps, and reports whether there were any. It
// marks the affected indexes as possibly lacking tombstones up to the end offsets in bounds, so a client that resumes
// from an earlier offset gets the whole state.
//
// An index that started empty is affected, because Kafka may have removed tombstones. So is a mapping's index, because
// it cannot know which subjects the removed records had. Any other index has seen all deletions, or the table would
// have lagged by more than delete.retention.ms.
func (g *generation) markOffsetGaps(bounds *offsetBounds) (found bool) {
	for i, p := range g.partitions {
		if _, hasGaps := g.offsetGaps.Load(int32(i)); !hasGaps {
			continue
		}
		found = true
		for _, x := range g.indexes {
			if g.startedEmpty[x] || x.mapping != nil {
				end := x.partitionOf(p).Scale.Edge(bounds.ends[i])
				x.update(func(keys *keyindex.Index) { keys.MarkIncomplete(int32(i), end) })
			}
		}
	}
	return found
}

// startServing marks the build as complete, and wakes the queries that wait for it.
func (g *generation) startServing() {
	took := max(time.Since(g.startedAt), 1)
	for _, x := range g.indexes {
		x.wasFullyBuilt.Store(true)
		counts, bytes := x.size()
		g.svc.log.Info().Str("topic", x.name).Int("keys", counts.Keys).Int64("bytes", bytes).Dur("took_ms", took).
			Msg("clients can get the topic's state")
	}
	g.buildDuration.Store(int64(took))
	g.store.wakeWriter() // The writer saves the indexes only once they are built.
	g.svc.mu.Lock()
	defer g.svc.mu.Unlock()
	g.svc.notifyWaiters()
}

// catchUp feeds the indexes the records of one partition that they lack, in order, until the partition can be attached.
// It takes the records from the recent batches in memory, and older ones from Kafka.
func (g *generation) catchUp(ctx context.Context, p *partition) error {
	for ctx.Err() == nil && !g.attach(p) {
		next := g.nextOffset(p)
		batches, from := p.recentSince(next)
		if next < from {
			err := g.backfill(ctx, p, next, from, func(batch rowfile.Batch) { g.addCatchUpBatch(ctx, p, &batch, true) })
			if err != nil {
				g.logRetry(err)
				_ = mono.Sleep(ctx, time.Second)
			}
			continue
		}
		for i := range batches {
			g.addCatchUpBatch(ctx, p, &batches[i], false)
		}
		if len(batches) == 0 { // The mapped partitions lag behind their source for a moment, so attach is retried.
			_ = mono.Sleep(ctx, time.Millisecond)
		}
	}
	return ctx.Err()
}

// addCatchUpBatch indexes a batch that the ledger read before the partition was attached. If the table has lagged by
// more than delete.retention.ms and the batch has offset gaps, a deletion may be missing, so it discards the state
// instead. fromKafka means that the batch was fetched again, and that Kafka's log compaction may have removed records
// from it since.
func (g *generation) addCatchUpBatch(ctx context.Context, p *partition, batch *rowfile.Batch, fromKafka bool) {
	g.detectStall()
	if g.exceedsDeleteRetention() {
		g.mayHaveMissedTombstones.Store(true)
	}
	g.lastBatchAt.Store(new(time.Now()))
	g.noteSkipped(batch)
	if hasOffsetGaps(batch) && g.mayHaveMissedTombstones.Load() {
		g.discardAndRebuild()
	}
	if hasOffsetGaps(batch) && fromKafka {
		g.offsetGaps.Store(batch.Partition, true)
	}
	if ctx.Err() == nil {
		g.addHistorical(ctx, p, batch, batch.To.Next)
	}
}

// addHistorical adds the records of a batch to each index that lacks them, and advances those indexes to the offset
// next. It may wait for the schema registry, so the caller must hold no lock.
func (g *generation) addHistorical(ctx context.Context, source *partition, batch *rowfile.Batch, next port.Offset) {
	g.detectMispartitioned(source, batch.Records)
	schemas := g.svc.replica.Schemas()
	find, cancel := g.decoder.FindOrAsk(ctx)
	defer cancel()
	// The schemas are tracked before the records are decoded. Otherwise a schema could arrive just after decoding had
	// failed without it, and would not be recorded as missed.
	g.trackSchemas(batch.Records, find)
	g.decoder.GuessFormat(find, batch.Records)

	var decoded []port.Record // The batch is decoded at most once, for all indexes.
	for _, x := range g.indexes {
		if x.nextOffset(source) >= next {
			continue
		}
		p := x.partitionOf(source)
		x.setCheckpoint(batch.Partition, batch.To)
		if x.mapping == nil {
			records := batch.Records
			if g.decoder.Format.Convert != nil { // Only the record format knows which records are deletions.
				decoded = schemas.Decode(ctx, source.Partition, batch.To.Topic, records)
				records = decoded
			}
			x.add(batch.Partition, records, schemas.OldKeys(ctx, source.Partition, records))
		} else {
			if decoded == nil {
				decoded = schemas.Decode(ctx, source.Partition, batch.To.Topic, batch.Records)
			}
			x.addMappedUncached(p, p.Scale.Records(decoded))
		}
		x.advance(p, next)
	}
	g.svc.reclaimMemory()
	g.reportProgress()
}

// detectMispartitioned sets table.mispartitioned if a record is not in the partition that Kafka's default partitioner
// (murmur2) selects for its key. The coordinator checks this too, but only for the records that it reads, and the topic
// may be older than the cluster.
func (g *generation) detectMispartitioned(p *partition, records []port.Record) {
	isMispartitioned := func(rec port.Record) bool {
		return rec.Key != nil && port.PartitionFor(rec.Key, int32(len(g.partitions))) != p.TP.Partition
	}
	if len(g.partitions) > 1 && !g.mispartitioned.Load() && slices.ContainsFunc(records, isMispartitioned) {
		g.mispartitioned.Store(true)
	}
}

// attach switches the indexes from the builder to the partition's live records, if they have exactly the records that
// its ledgers have read. It reports whether it did. It holds the locks of the source partition and all its mapped
// partitions together, so that no record can arrive between the check and the switch (invariant 2).
func (g *generation) attach(source *partition) bool {
	held := make([]replica.Locked, len(g.indexes))
	for i, x := range g.indexes {
		p := x.partitionOf(source)
		held[i] = p.Lock()
		defer held[i].Unlock()
		if g.ctx.Err() != nil {
			return false
		}
		// After the topic has grown, the old partitions are still attached and need no check.
		if p.index == nil && p.Scale.Kafka(held[i].Ledger().Next()) != x.nextOffset(source) {
			return false
		}
	}
	g.trackSkipped(source.TP.Partition, skippedBefore(held[0].Ledger()))
	for i, x := range g.indexes {
		p := x.partitionOf(source)
		if p.MappedWithState() && p.index == nil {
			held[i].OpenLog()
			if g.afterGrowth && held[i].Ledger().Next() > 0 {
				// The new partition already has records, which connected readers would miss, so they must subscribe
				// again.
				g.svc.invalidations.addAll(x.name)
			}
		}
		p.index = x
	}
	source.recent.setNeeded(g.store.usableFile() != nil) // From now on only the writer needs the recent batches.
	g.attached.Add(1)
	return true
}
