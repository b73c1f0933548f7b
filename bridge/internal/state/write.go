package state

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// The writer is the goroutine of a round that keeps the copy up to date. It appends the recent runs
// every few seconds. Now and then it saves the indexes and sweeps the file (save.go).

const (
	writeInterval = 5 * time.Second
	// flushThresholdBytes is how many bytes of recent runs wake the writer before its time.
	flushThresholdBytes = 4 << 20
)

// runWriter is the writer. It returns when the round ends, or at once on a node without a disk.
func (g *generation) runWriter() {
	if g.svc.dir == nil {
		return
	}
	s := &saver{generation: g, savedBytes: -1}
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	for g.ctx.Err() == nil {
		if cleanupPolicy(g.policy.Load()) != g.savedPolicy {
			g.saveSettings()
		}
		g.store.check(g.ctx)
		if g.flush() && g.isBuilt() {
			s.saveIfDue()
			if s.stepCompaction() {
				// The next flush comes at once. A wakeup left in the channel would cut all pauses of the
				// sweep short.
				select {
				case <-g.store.wake:
				default:
				}
				continue
			}
		}
		select {
		case <-tick.C:
		case <-g.store.wake:
		case <-g.ctx.Done():
		}
	}
}

// flush appends the recent runs to the file. It returns false if the file first needs older records, or
// the round was interrupted. It does not report a write that fails, which the copy deals with.
//
// In a burst the appliers hold the partitions' locks most of the time. A writer that waited for one after the
// other would fall behind, and have to read Kafka again. So it writes the unlocked partitions first.
func (g *generation) flush() (complete bool) {
	f := g.store.usableFile()
	free := g.flushPartitions(f, g.partitions, (*partition).TryLock)
	rest := g.flushPartitions(f, free.busy, func(p *partition) (replica.Locked, bool) { return p.Lock(), true })
	for _, p := range append(free.behind, rest.behind...) {
		g.backfillStore(f, p)
	}
	return free.complete && rest.complete
}

// flushResult is the result of flushPartitions.
type flushResult struct {
	busy     []*partition // were left out, because their locks were held
	behind   []*partition // were left out, because the file first needs older records from Kafka
	complete bool         // all partitions were written, except the busy ones
}

// flushPartitions appends the recent runs of those partitions that it can lock. f is nil if the copy keeps
// no rows: then it only drops the runs that nobody needs.
func (g *generation) flushPartitions(f *rowfile.File, partitions []*partition, lock func(*partition) (replica.Locked, bool)) flushResult {
	result := flushResult{complete: true}
	var all []rowfile.Batch
	for _, p := range partitions {
		locked, ok := lock(p)
		if !ok {
			result.busy = append(result.busy, p)
			continue
		}
		if !g.intact.Load() { // the runs may be of another log than the file's
			locked.Unlock()
			return flushResult{}
		}
		attached := p.index != nil
		p.recent.setNeeded(f != nil || !attached)
		if f == nil {
			locked.Unlock()
			continue
		}
		p.dropWritten(f)
		next := f.Header().Partitions[p.TP.Partition].Next
		batches, from := p.recentSinceLocked(locked.Ledger(), next)
		locked.Unlock()

		if next >= from {
			all = append(all, batches...)
			continue
		}
		result.complete = false
		if attached { // before that, the partition's builder pulls the older records
			result.behind = append(result.behind, p)
		}
	}
	g.appendRecent(f, all)
	return result
}

// appendRecent appends runs, which are in the order of their partitions, and frees their memory step
// by step.
func (g *generation) appendRecent(f *rowfile.File, all []rowfile.Batch) {
	for batches := range rowfile.SplitForAppend(all) {
		g.store.append(g.ctx, batches, false)
		first := batches[0].Partition
		last := batches[len(batches)-1].Partition
		for _, p := range g.partitions[first : last+1] {
			// The writer does not wait for a busy partition. Its applier drops the runs with the next batch.
			if locked, ok := p.TryLock(); ok {
				p.dropWritten(f)
				locked.Unlock()
			}
		}
		clear(batches)
	}
}

// backfillStore reads from Kafka what the file lacks of a partition before its recent runs. It stops if the
// copy gives up the file.
func (g *generation) backfillStore(f *rowfile.File, p *partition) {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	next := f.Header().Partitions[p.TP.Partition].Next
	_, from := p.recentSince(next)
	if ctx.Err() != nil || g.store.usableFile() != f {
		return
	}
	err := g.backfill(ctx, p, next, from, func(rowfile.Batch) {
		if g.store.usableFile() != f {
			cancel()
		}
	})
	if err == nil {
		g.store.wakeWriter()
	} else if ctx.Err() == nil && g.warnings.allow() {
		g.log.Warn().Err(err).Msg("cannot read what the copy of the topic's state lacks yet, will try again")
	}
}
