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
	writeEvery = 5 * time.Second
	// writeBytes is how many bytes of recent runs wake the writer before its time.
	writeBytes = 4 << 20
)

// write is the writer. It returns when the round ends, or at once on a node without a disk.
func (r *round) write() {
	if r.svc.dir == nil {
		return
	}
	s := &saver{round: r, savedBytes: -1}
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	for r.ctx.Err() == nil {
		if policy(r.policy.Load()) != r.notedPolicy {
			r.noteSettings()
		}
		r.copy.check(r.ctx)
		if r.flush() && r.isBuilt() {
			s.saveIfDue()
			if s.sweepStep() {
				// The next flush comes at once. A wakeup left in the channel would cut all pauses of the
				// sweep short.
				select {
				case <-r.copy.wake:
				default:
				}
				continue
			}
		}
		select {
		case <-tick.C:
		case <-r.copy.wake:
		case <-r.ctx.Done():
		}
	}
}

// flush appends the recent runs to the file. It returns false if the file first needs older records, or
// the round was interrupted. It does not report a write that fails, which the copy deals with.
//
// In a burst the appliers hold the partitions' locks most of the time. A writer that waited for one after the
// other would fall behind, and have to read Kafka again. So it writes the unlocked partitions first.
func (r *round) flush() (complete bool) {
	f := r.copy.rows()
	free := r.flushParts(f, r.parts, (*partition).TryLock)
	rest := r.flushParts(f, free.busy, func(p *partition) (replica.Locked, bool) { return p.Lock(), true })
	for _, p := range append(free.behind, rest.behind...) {
		r.refill(f, p)
	}
	return free.complete && rest.complete
}

// flushed is the result of flushParts.
type flushed struct {
	busy     []*partition // were left out, because their locks were held
	behind   []*partition // were left out, because the file first needs older records from Kafka
	complete bool         // all partitions were written, except the busy ones
}

// flushParts appends the recent runs of those partitions that it can lock. f is nil if the copy keeps
// no rows: then it only drops the runs that nobody needs.
func (r *round) flushParts(f *rowfile.File, parts []*partition, lock func(*partition) (replica.Locked, bool)) flushed {
	result := flushed{complete: true}
	var all []rowfile.Run
	for _, p := range parts {
		locked, ok := lock(p)
		if !ok {
			result.busy = append(result.busy, p)
			continue
		}
		if !r.intact.Load() { // the runs may be of another log than the file's
			locked.Unlock()
			return flushed{}
		}
		attached := p.index != nil
		p.recent.keep(f != nil || !attached)
		if f == nil {
			locked.Unlock()
			continue
		}
		p.dropWritten(f)
		next := f.Head().Parts[p.TP.Partition].Next
		runs, from := p.recentSinceLocked(locked.Ledger(), next)
		locked.Unlock()

		if next >= from {
			all = append(all, runs...)
			continue
		}
		result.complete = false
		if attached { // before that, the partition's builder pulls the older records
			result.behind = append(result.behind, p)
		}
	}
	r.appendRecent(f, all)
	return result
}

// appendRecent appends runs, which are in the order of their partitions, and frees their memory step
// by step.
func (r *round) appendRecent(f *rowfile.File, all []rowfile.Run) {
	for runs := range rowfile.Steps(all) {
		r.copy.append(r.ctx, runs, false)
		first := runs[0].Partition
		last := runs[len(runs)-1].Partition
		for _, p := range r.parts[first : last+1] {
			// The writer does not wait for a busy partition. Its applier drops the runs with the next batch.
			if locked, ok := p.TryLock(); ok {
				p.dropWritten(f)
				locked.Unlock()
			}
		}
		clear(runs)
	}
}

// refill reads from Kafka what the file lacks of a partition before its recent runs. It stops if the
// copy gives up the file.
func (r *round) refill(f *rowfile.File, p *partition) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	next := f.Head().Parts[p.TP.Partition].Next
	_, from := p.recentSince(next)
	if ctx.Err() != nil || r.copy.rows() != f {
		return
	}
	err := r.pull(ctx, p, next, from, func(rowfile.Run) {
		if r.copy.rows() != f {
			cancel()
		}
	})
	if err == nil {
		r.copy.wakeWriter()
	} else if ctx.Err() == nil && r.warnings.allow() {
		r.log.Warn().Err(err).Msg("cannot read what the copy of the topic's state lacks yet, will try again")
	}
}
