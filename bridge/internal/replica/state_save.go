package replica

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/diskcopy"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// One goroutine of a round writes the copy. It appends the recent records every few seconds. Now and
// then it saves the indexes, so that a start need not read the rows before them, and then sweeps out
// the rows that they no longer name.

const (
	writeEvery = 5 * time.Second
	// The indexes are saved when the rows have grown by half and by saveBytes, so a third of the file at
	// most is read after a crash. The sweep that follows only frees space. Once in saveEvery they are saved
	// for a sweep that leaves no replaced row.
	saveBytes = 16 << 20
	saveEvery = 12 * time.Hour
	// sweepDelay lets readers finish who have listed a row before it was replaced.
	sweepDelay = 30 * time.Second
)

// A saver is what the writing goroutine remembers.
type saver struct {
	*round
	savedAt    time.Time
	savedBytes int64 // of the rows after the last sweep; negative: not known yet
	notedAt    time.Time

	due    *rowfile.Sweep // of the rows before the saved indexes; nil: none
	worked time.Duration  // on it since the last pause
}

func (r *round) write() {
	if r.b.states.dir == nil {
		return
	}
	s := &saver{round: r, savedBytes: -1}
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	for r.ctx.Err() == nil {
		if policy(r.policy.Load()) != r.noted {
			r.noteSettings()
		}
		r.copy.Check(r.ctx)
		if r.flush() && r.took.Load() != 0 {
			s.saveIfDue()
			if s.sweep() {
				select { // see pause
				case <-r.copy.Woken():
				default:
				}
				continue
			}
		}
		select {
		case <-tick.C:
		case <-r.copy.Woken():
		case <-r.ctx.Done():
		}
	}
}

// flush appends the recent records to the file. It returns false if the file is still behind.
func (r *round) flush() bool {
	f := r.copy.Rows()
	// In a burst the writer would follow the ledgers from lock to lock, fall behind, and read Kafka again.
	busy, behind, complete := r.flushParts(f, r.parts, false)
	_, more, also := r.flushParts(f, busy, true)
	for _, p := range append(behind, more...) {
		r.refill(f, p)
	}
	return complete && also
}

// flushParts is flush for some partitions, without those for which the file is behind. Unless it waits, it
// also leaves out those that are locked.
func (r *round) flushParts(f *rowfile.File, parts []*Partition, wait bool) (busy, behind []*Partition, complete bool) {
	complete = true
	var all []rowfile.Run
	for _, p := range parts {
		if wait {
			p.mu.Lock()
		} else if !p.mu.TryLock() {
			busy = append(busy, p)
			continue
		}
		if !r.intact.Load() { // the runs may be of another log than the file's
			p.mu.Unlock()
			return nil, nil, false
		}
		attached := p.index != nil
		if p.recent.Keep(f != nil || !attached); f == nil {
			p.mu.Unlock()
			continue
		}
		p.dropWritten(f)
		next := f.Head().Parts[p.TP.Partition].Next
		runs, from := p.sinceLocked(next)
		p.mu.Unlock()
		if next >= from {
			all = append(all, runs...)
		} else if complete = false; attached { // else catchUp is reading them
			behind = append(behind, p)
		}
	}
	for runs := range rowfile.Steps(all) {
		r.copy.Append(r.ctx, runs, false)
		for _, p := range r.parts[runs[0].Partition : runs[len(runs)-1].Partition+1] {
			// In a burst the writer would fall behind if it waited here. Then arrived drops them.
			if p.mu.TryLock() {
				p.dropWritten(f)
				p.mu.Unlock()
			}
		}
		clear(runs)
	}
	return busy, behind, complete
}

// refill reads from Kafka what the file lacks of a partition before its recent records.
func (r *round) refill(f *rowfile.File, p *Partition) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	next := f.Head().Parts[p.TP.Partition].Next
	_, from := p.since(next)
	if ctx.Err() != nil || r.copy.Rows() != f {
		return
	}
	err := r.pull(ctx, p, next, from, func(rowfile.Run) {
		if r.copy.Rows() != f {
			cancel()
		}
	})
	if err == nil {
		r.copy.WakeUp()
	} else if ctx.Err() == nil && due(&r.progress.warned) {
		r.log.Warn().Err(err).Msg("cannot read what the copy of the topic's state lacks yet, will try again")
	}
}

func (s *saver) saveIfDue() {
	f := s.copy.File()
	if f == nil {
		return
	}
	size := f.RowBytes()
	indexes, swept := s.copy.Needs()
	thorough := time.Since(swept).Abs() >= saveEvery
	if s.savedBytes < 0 || indexes || s.due == nil && (thorough || size >= s.savedBytes+max(saveBytes, s.savedBytes/2)) {
		if own := s.save(); own != nil {
			s.savedAt, s.savedBytes, s.notedAt = time.Now(), size, time.Now()
			s.due = s.plan(f, own)
			s.due.Lazy, s.due.Pause = !thorough, s.pause
		}
		return
	}
	// The note must show a doubt soon, and the time often enough that a short stop is no long gap.
	s.copy.Change(func(n *diskcopy.Note) {
		if keeps := time.Duration(s.keeps.Load()); keeps > 0 && time.Since(s.notedAt) > min(keeps/4, time.Hour) {
			n.Followed, s.notedAt = s.followedBefore(), time.Now()
		}
	})
}

// followedBefore returns a time up to which the file has what Kafka had. The last look may be later
// than the last flush.
func (r *round) followedBefore() time.Time { return r.followed.Load().Add(-watchEvery) }

// save saves the indexes, and returns them with the topic's own first. Nil: they were not saved.
func (r *round) save() (all []*keyindex.Snapshot) {
	n, chunks := r.note(), make(map[string]rowfile.Chunks)
	for _, x := range r.indexes {
		all = append(all, x.saved(n))
		chunks[x.name] = all[len(all)-1].Encode
	}
	f := r.copy.Rows()
	if f == nil {
		chunks = nil
	} else if !r.flush() { // the rows must reach as far as the indexes
		return nil
	}
	if !r.copy.Save(r.ctx, chunks, *n, func() bool { return r.copy.Rows() == f && !r.void.Load() }) {
		return nil
	}
	return all
}

// saveLast saves the indexes when the node stops, so that its next start is quick.
func (r *round) saveLast() {
	if r.took.Load() != 0 && r.b.states.dir != nil {
		r.save()
	}
}

// plan plans the sweep of the rows that saved indexes no longer name. The rows after them stay: a
// mapping needs each of them after a crash, for the subjects that keys have left.
func (r *round) plan(f *rowfile.File, saved []*keyindex.Snapshot) *rowfile.Sweep {
	// In a format, a deletion may be an event with the old row, which must not stay.
	w := &rowfile.Sweep{File: f, Keep: saved[0].Offsets(r.b.cfg.format(r.topic).Value == port.Unchanged)}
	for i, p := range r.parts[:min(len(r.parts), len(w.Keep))] {
		to := saved[0].Part(int32(i)).Next
		for k, x := range r.indexes[:len(saved)] {
			to = min(to, x.of(p).Scale.Kafka(saved[k].Part(int32(i)).Next))
		}
		first, _ := slices.BinarySearch(w.Keep[i], port.Offset(r.starts[i].Load()))
		w.To, w.Keep[i] = append(w.To, to), w.Keep[i][first:]
	}
	return w
}

// Plan implements diskcopy.Owner. Only rounds write the copy.
func (t *table) Plan(f *rowfile.File) *rowfile.Sweep {
	own, _ := t.indexes[0].snapshot()
	return t.round.Load().plan(f, []*keyindex.Snapshot{own})
}

// sweep takes one step of the sweep that is due, and reports whether there may be more.
func (s *saver) sweep() (more bool) {
	if s.due == nil || time.Since(s.savedAt) < sweepDelay {
		return false
	}
	before := s.due.File.RowBytes()
	more = s.copy.Step(s.due)
	if s.savedBytes = max(0, s.savedBytes-(before-s.due.File.RowBytes())); more {
		return true
	}
	if !s.due.Lazy {
		s.copy.Change(func(n *diskcopy.Note) { n.Swept = s.savedAt })
	}
	s.due = nil
	return false
}

// pause leaves three quarters of the time of the disk and of a core to live records, unless new rows wait for the writer.
func (s *saver) pause(worked time.Duration) {
	if s.worked += worked; s.worked < time.Millisecond {
		return
	}
	worked, s.worked = s.worked, 0
	select {
	case <-time.After(min(3*worked, 100*time.Millisecond)):
	case <-s.copy.Woken():
		s.copy.WakeUp()
	case <-s.ctx.Done():
	}
}
