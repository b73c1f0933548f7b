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

// build is the second phase of a round. It brings the indexes up to the ledgers, waits until these
// have what Kafka has, and then lets clients use the state.
func (g *generation) build() error {
	if err := g.runBuilders(g.catchUp); err != nil {
		return err
	}
	bounds, err := g.fetchBoundsWithRetry()
	if err != nil {
		return err
	}
	timeout := watchInterval
	if g.markOffsetGaps(bounds) {
		// Compaction may have removed a record for a newer one that the ledger has yet to get. Until then
		// the index lacks that key altogether, so it is worth a longer wait.
		timeout = raftCatchUpTimeout
	}
	if g.syncedAt.Load().IsZero() {
		// The build began with nothing, so the indexes count as being as old as their last records.
		g.syncedAt.Store(cmp.Or(g.lastBatchAt.Load(), &bounds.at))
	}
	// If the ledgers do not reach Kafka's end offsets in time, the build ends anyway. A Raft group may have
	// no leader, and an old state is better than none.
	if g.awaitBounds(bounds, timeout) {
		g.syncedAt.Store(&bounds.at)
		g.expire(bounds)
	}
	g.rebuildIfTombstonesLost()
	g.svc.compareSettings(g.ctx) // before any client resumes
	if err := g.ctx.Err(); err != nil {
		return err
	}
	g.offsetGaps.Clear()
	clear(g.startedEmpty)
	g.serve()
	// reclaimMemory may have set thinned since rebuildIfTombstonesLost. That did no harm, because the topic had been read.
	g.tombstonesEvicted.Store(false)
	return nil
}

// fetchBoundsWithRetry asks Kafka where the logs begin and end, until it gets an answer. It fails only if the
// round ends.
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

// logRetry logs an error of Kafka, if none was logged lately.
func (g *generation) logRetry(err error) {
	if g.ctx.Err() == nil && g.warnings.allow() {
		g.log.Warn().Err(err).Msg("cannot index the topic's keys yet, will try again")
	}
}

// markOffsetGaps tells the indexes that they may lack marks in the partitions that had holes, up to the end
// offsets in look. A client that resumes from an earlier offset gets the whole state. markOffsetGaps reports
// whether there were any holes.
//
// A fresh index may lack deletions that Kafka has forgotten. A mapping's index never learns which
// subjects the removed records had. Any other index has all deletions, or it would have been stale.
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

// serve lets clients get the state.
func (g *generation) serve() {
	took := max(time.Since(g.startedAt), 1)
	for _, x := range g.indexes {
		x.established.Store(true)
		counts, bytes := x.size()
		g.svc.log.Info().Str("topic", x.name).Int("keys", counts.Keys).Int64("bytes", bytes).Dur("took_ms", took).
			Msg("clients can get the topic's state")
	}
	g.buildDuration.Store(int64(took))
	g.store.wakeWriter() // the writer saves the indexes only once they are built
	g.svc.mu.Lock()
	defer g.svc.mu.Unlock()
	g.svc.notifyWaiters()
}

// catchUp gives the indexes the records of a partition that they lack, in order, until they can follow
// its ledger. It takes them from the recent runs, and what is older from Kafka.
func (g *generation) catchUp(ctx context.Context, p *partition) error {
	for ctx.Err() == nil && !g.attach(p) {
		next := g.nextOffset(p)
		batches, from := p.recentSince(next)
		if next < from {
			err := g.backfill(ctx, p, next, from, func(batch rowfile.Batch) { g.addMissed(ctx, p, &batch, true) })
			if err != nil {
				g.logRetry(err)
				_ = mono.Sleep(ctx, time.Second)
			}
			continue
		}
		for i := range batches {
			g.addMissed(ctx, p, &batches[i], false)
		}
		if len(batches) == 0 { // a mapped partition is about to apply what its source has applied
			_ = mono.Sleep(ctx, time.Millisecond)
		}
	}
	return ctx.Err()
}

// addMissed gives the indexes a run that the ledger has read without them, unless a deletion may be
// missing from it. fromKafka means that it was fetched again, so compaction may have thinned it since.
func (g *generation) addMissed(ctx context.Context, p *partition, batch *rowfile.Batch, fromKafka bool) {
	g.detectStall()
	if g.isStale() {
		g.stale.Store(true)
	}
	g.lastBatchAt.Store(new(time.Now()))
	if hasOffsetGaps(batch) && g.stale.Load() {
		g.discardStale()
	}
	if hasOffsetGaps(batch) && fromKafka {
		g.offsetGaps.Store(batch.Partition, true)
	}
	if ctx.Err() == nil {
		g.addHistorical(ctx, p, batch, batch.To.Next)
	}
}

// addHistorical gives the records of a run to the indexes that lack them, and advances those indexes to the offset
// next. It may wait for the schema registry, so the caller holds no lock.
func (g *generation) addHistorical(ctx context.Context, source *partition, batch *rowfile.Batch, next port.Offset) {
	g.detectMispartitioned(source, batch.Records)
	schemas := g.svc.replica.Schemas()
	find, cancel := schemas.FindOrAsk(ctx, source.Group, g.topic)
	defer cancel()
	// The schemas are noted first. Else one could arrive after the decoding had failed for lack of it,
	// and would not count as missed.
	g.trackSchemas(batch.Records, find)
	schemas.GuessFormat(find, g.topic, batch.Records)

	var decoded []port.Record // at most once for all indexes
	for _, x := range g.indexes {
		if x.nextOffset(source) >= next {
			continue
		}
		p := x.partitionOf(source)
		x.setCheckpoint(batch.Partition, batch.To)
		if x.mapping == nil {
			records := batch.Records
			if g.decoding.Format.Convert != nil { // only the format knows which records are deletions
				decoded = schemas.Decode(ctx, source.Partition, records)
				records = decoded
			}
			x.add(batch.Partition, records, schemas.OldKeys(ctx, source.Partition, records))
		} else {
			if decoded == nil {
				decoded = schemas.Decode(ctx, source.Partition, batch.Records)
			}
			x.addMappedUncached(p, p.Scale.Records(decoded))
		}
		x.advance(p, next)
	}
	g.svc.reclaimMemory()
	g.reportProgress()
}

// detectMispartitioned notes if a record is not in the partition that murmur2 selects for its key. The
// coordinator checks only the records that it reads, and the topic may be older than the cluster.
func (g *generation) detectMispartitioned(p *partition, records []port.Record) {
	isMispartitioned := func(rec port.Record) bool {
		return rec.Key != nil && port.PartitionFor(rec.Key, int32(len(g.partitions))) != p.TP.Partition
	}
	if len(g.partitions) > 1 && !g.mispartitioned.Load() && slices.ContainsFunc(records, isMispartitioned) {
		g.mispartitioned.Store(true)
	}
}

// attach hands the indexes over to the applier of a partition, if they have exactly what its ledgers
// have read, and reports whether it has. It holds the locks of the source and its mapped partitions
// together, so that no record comes between the check and the handover (invariant 2).
func (g *generation) attach(source *partition) bool {
	held := make([]replica.Locked, len(g.indexes))
	for i, x := range g.indexes {
		p := x.partitionOf(source)
		held[i] = p.Lock()
		defer held[i].Unlock()
		if g.ctx.Err() != nil {
			return false
		}
		// In a grown round, the old partitions have their indexes already.
		if p.index == nil && p.Scale.Kafka(held[i].Ledger().Next()) != x.nextOffset(source) {
			return false
		}
	}
	g.noteSkipped(source.TP.Partition, skippedBefore(held[0].Ledger()))
	for i, x := range g.indexes {
		p := x.partitionOf(source)
		if p.MappedWithState() && p.index == nil {
			held[i].OpenLog()
			if g.afterGrowth && held[i].Ledger().Next() > 0 { // connected readers would miss the partition's first records
				g.svc.invalidations.addAll(x.name)
			}
		}
		p.index = x
	}
	source.recent.setNeeded(g.store.usableFile() != nil) // from now on only the writer needs the recent runs
	g.attached.Add(1)
	return true
}
