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
func (r *round) build() error {
	if err := r.runBuilders(r.catchUp); err != nil {
		return err
	}
	look, err := r.lookUntilAnswered()
	if err != nil {
		return err
	}
	patience := watchEvery
	if r.noteHoles(look) {
		// Compaction may have removed a record for a newer one that the ledger has yet to get. Until then
		// the index lacks that key altogether, so it is worth a longer wait.
		patience = entriesWait
	}
	if r.followed.Load().IsZero() {
		// The build began with nothing, so the indexes count as being as old as their last records.
		r.followed.Store(cmp.Or(r.lastRun.Load(), &look.at))
	}
	// If the ledgers do not reach Kafka's end offsets in time, the build ends anyway. A Raft group may have
	// no leader, and an old state is better than none.
	if r.reached(look, patience) {
		r.followed.Store(&look.at)
		r.expire(look)
	}
	r.checkThinned()
	r.svc.compareSettings(r.ctx) // before any client resumes
	if err := r.ctx.Err(); err != nil {
		return err
	}
	r.holes.Clear()
	clear(r.fresh)
	r.serve()
	// makeRoom may have set thinned since checkThinned. That did no harm, because the topic had been read.
	r.thinned.Store(false)
	return nil
}

// lookUntilAnswered asks Kafka where the logs begin and end, until it gets an answer. It fails only if the
// round ends.
func (r *round) lookUntilAnswered() (*look, error) {
	for {
		look, err := r.look(replica.ResolveTimeout)
		if err == nil {
			return look, nil
		}
		r.warnOfRetry(err)
		if err := mono.Sleep(r.ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// warnOfRetry logs an error of Kafka, if none was logged lately.
func (r *round) warnOfRetry(err error) {
	if r.ctx.Err() == nil && r.warnings.allow() {
		r.log.Warn().Err(err).Msg("cannot index the topic's keys yet, will try again")
	}
}

// noteHoles tells the indexes that they may lack marks in the partitions that had holes, up to the end
// offsets in look. A client that resumes from an earlier offset gets the whole state. noteHoles reports
// whether there were any holes.
//
// A fresh index may lack deletions that Kafka has forgotten. A mapping's index never learns which
// subjects the removed records had. Any other index has all deletions, or it would have been stale.
func (r *round) noteHoles(look *look) (found bool) {
	for i, p := range r.parts {
		if _, holes := r.holes.Load(int32(i)); !holes {
			continue
		}
		found = true
		for _, x := range r.indexes {
			if r.fresh[x] || x.mapping != nil {
				end := x.partitionOf(p).Scale.Edge(look.ends[i])
				x.change(func(keys *keyindex.Index) { keys.Begin(int32(i), end) })
			}
		}
	}
	return found
}

// serve lets clients get the state.
func (r *round) serve() {
	took := max(time.Since(r.begun), 1)
	for _, x := range r.indexes {
		x.established.Store(true)
		counts, bytes := x.size()
		r.svc.log.Info().Str("topic", x.name).Int("keys", counts.Keys).Int64("bytes", bytes).Dur("took_ms", took).
			Msg("clients can get the topic's state")
	}
	r.took.Store(int64(took))
	r.copy.wakeWriter() // the writer saves the indexes only once they are built
	r.svc.mu.Lock()
	defer r.svc.mu.Unlock()
	r.svc.signal()
}

// catchUp gives the indexes the records of a partition that they lack, in order, until they can follow
// its ledger. It takes them from the recent runs, and what is older from Kafka.
func (r *round) catchUp(ctx context.Context, p *partition) error {
	for ctx.Err() == nil && !r.attach(p) {
		next := r.next(p)
		runs, from := p.recentSince(next)
		if next < from {
			err := r.pull(ctx, p, next, from, func(run rowfile.Run) { r.addMissed(ctx, p, &run, true) })
			if err != nil {
				r.warnOfRetry(err)
				_ = mono.Sleep(ctx, time.Second)
			}
			continue
		}
		for i := range runs {
			r.addMissed(ctx, p, &runs[i], false)
		}
		if len(runs) == 0 { // a mapped partition is about to apply what its source has applied
			_ = mono.Sleep(ctx, time.Millisecond)
		}
	}
	return ctx.Err()
}

// addMissed gives the indexes a run that the ledger has read without them, unless a deletion may be
// missing from it. fromKafka means that it was fetched again, so compaction may have thinned it since.
func (r *round) addMissed(ctx context.Context, p *partition, run *rowfile.Run, fromKafka bool) {
	r.noteStall()
	if r.isStale() {
		r.stale.Store(true)
	}
	r.lastRun.Store(new(time.Now()))
	if hasHoles(run) && r.stale.Load() {
		r.forgetAll()
	}
	if hasHoles(run) && fromKafka {
		r.holes.Store(run.Partition, true)
	}
	if ctx.Err() == nil {
		r.addOld(ctx, p, run, run.To.Next)
	}
}

// addOld gives the records of a run to the indexes that lack them, and advances those indexes to the offset
// next. It may wait for the schema registry, so the caller holds no lock.
func (r *round) addOld(ctx context.Context, source *partition, run *rowfile.Run, next port.Offset) {
	r.findStrays(source, run.Records)
	schemas := r.svc.replica.Schemas()
	find, cancel := schemas.FindOrAsk(ctx, source.Group, r.topic)
	defer cancel()
	// The schemas are noted first. Else one could arrive after the decoding had failed for lack of it,
	// and would not count as missed.
	r.noteSchemas(run.Records, find)
	schemas.GuessFormat(find, r.topic, run.Records)

	var decoded []port.Record // at most once for all indexes
	for _, x := range r.indexes {
		if x.next(source) >= next {
			continue
		}
		p := x.partitionOf(source)
		x.expect(run.Partition, run.To)
		if x.mapping == nil {
			records := run.Records
			if r.decoding.Format.Convert != nil { // only the format knows which records are deletions
				decoded = schemas.Decode(ctx, source.Partition, records)
				records = decoded
			}
			x.add(run.Partition, records, schemas.OldKeys(ctx, source.Partition, records))
		} else {
			if decoded == nil {
				decoded = schemas.Decode(ctx, source.Partition, run.Records)
			}
			x.moveUnseen(p, p.Scale.Records(decoded))
		}
		x.advance(p, next)
	}
	r.svc.makeRoom()
	r.reportProgress()
}

// findStrays notes if a record is not in the partition that murmur2 selects for its key. The
// coordinator checks only the records that it reads, and the topic may be older than the cluster.
func (r *round) findStrays(p *partition, records []port.Record) {
	isStray := func(rec port.Record) bool {
		return rec.Key != nil && port.PartitionFor(rec.Key, int32(len(r.parts))) != p.TP.Partition
	}
	if len(r.parts) > 1 && !r.strays.Load() && slices.ContainsFunc(records, isStray) {
		r.strays.Store(true)
	}
}

// attach hands the indexes over to the applier of a partition, if they have exactly what its ledgers
// have read, and reports whether it has. It holds the locks of the source and its mapped partitions
// together, so that no record comes between the check and the handover (invariant 2).
func (r *round) attach(source *partition) bool {
	held := make([]replica.Locked, len(r.indexes))
	for i, x := range r.indexes {
		p := x.partitionOf(source)
		held[i] = p.Lock()
		defer held[i].Unlock()
		if r.ctx.Err() != nil {
			return false
		}
		// In a grown round, the old partitions have their indexes already.
		if p.index == nil && p.Scale.Kafka(held[i].Ledger().Next()) != x.next(source) {
			return false
		}
	}
	r.noteSkipped(source.TP.Partition, skippedBefore(held[0].Ledger()))
	for i, x := range r.indexes {
		p := x.partitionOf(source)
		if p.MappedWithState() && p.index == nil {
			held[i].OpenLog()
			if r.grown && held[i].Ledger().Next() > 0 { // connected readers would miss the partition's first records
				r.svc.outdated.addAll(x.name)
			}
		}
		p.index = x
	}
	source.recent.keep(r.copy.rows() != nil) // from now on only the writer needs the recent runs
	r.attached.Add(1)
	return true
}
