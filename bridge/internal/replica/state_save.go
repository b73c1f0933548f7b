package replica

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/rowfile"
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

	due *rowfile.Sweep // of the rows before the saved indexes; nil: none
}

func (r *round) write() {
	if r.copy.dir == nil {
		return
	}
	s := &saver{round: r, savedBytes: -1}
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	for r.ctx.Err() == nil {
		r.copy.check()
		if r.flush() && r.took.Load() != 0 {
			s.saveIfDue()
			if s.sweep() {
				select { // see pause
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

// flush appends the recent records to the file. It returns false if the file is still behind.
func (r *round) flush() bool {
	f := r.copy.rows()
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
		r.copy.append(runs, false)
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
	if ctx.Err() != nil || r.copy.rows() != f {
		return
	}
	err := r.pull(ctx, p, next, from, func(rowfile.Run) {
		if r.copy.rows() != f {
			cancel()
		}
	})
	if err == nil {
		r.copy.wakeUp()
	} else if ctx.Err() == nil && due(&r.progress.warned) {
		r.log.Warn().Err(err).Msg("cannot read what the copy of the topic's state lacks yet, will try again")
	}
}

// rowsOf returns how many bytes the rows of a file have.
func rowsOf(f *rowfile.File) (bytes int64) {
	for _, part := range f.Head().Parts {
		bytes += part.Bytes
	}
	return bytes
}

func (s *saver) saveIfDue() {
	f := s.copy.file.Load()
	if f == nil {
		return
	}
	size := rowsOf(f)
	indexes, thorough := s.copy.needs()
	if s.savedBytes < 0 || indexes || s.due == nil && (thorough || size >= s.savedBytes+max(saveBytes, s.savedBytes/2)) {
		if own := s.save(); own != nil {
			s.savedAt, s.savedBytes, s.notedAt = time.Now(), size, time.Now()
			s.plan(f, own)
			s.due.Lazy, s.due.Pause = !thorough, s.pause
		}
		return
	}
	// The note must show a doubt soon, and the time often enough that a short stop is no long gap.
	s.copy.write(true, func(f *rowfile.File) error {
		if keeps := time.Duration(s.keeps.Load()); keeps > 0 && time.Since(s.notedAt) > min(keeps/4, time.Hour) {
			s.copy.note.Followed, s.notedAt = s.followedBefore(), time.Now()
		}
		if text := s.copy.encode(); !bytes.Equal(text, f.Head().Note) {
			return f.Append(nil, text)
		}
		return nil
	})
}

// followedBefore returns a time up to which the file has what Kafka had. The last look may be later
// than the last flush.
func (r *round) followedBefore() time.Time { return r.followed.Load().Add(-watchEvery) }

// needs reports whether the file lacks the indexes, and whether it is time for a thorough sweep.
func (c *diskCopy) needs() (indexes, thorough bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unsaved && c.rows() != nil, time.Since(c.note.Swept).Abs() >= saveEvery
}

// save saves the indexes, and returns them with the topic's own first. Nil: they were not saved.
func (r *round) save() (all []*keyindex.Snapshot) {
	n, chunks := r.note(), make(map[string]rowfile.Chunks)
	for _, x := range r.indexes {
		all = append(all, x.saved(n))
		chunks[x.name] = all[len(all)-1].Encode
	}
	f := r.copy.rows()
	if f == nil {
		chunks = nil
	} else if !r.flush() { // the rows must reach as far as the indexes
		return nil
	}
	if !r.copy.write(true, func(now *rowfile.File) error {
		if r.copy.rows() != f || r.void.Load() {
			all = nil
			return nil
		}
		n.Saved, n.Swept = n.Followed, r.copy.note.Swept
		r.copy.note, r.copy.unsaved = *n, false
		return now.Save(chunks, r.copy.encode())
	}) {
		return nil
	}
	return all
}

// saveLast saves the indexes when the node stops, so that its next start is quick.
func (r *round) saveLast() {
	if r.took.Load() != 0 && r.copy.dir != nil {
		r.save()
	}
}

// plan plans the sweep of the rows that saved indexes no longer name. The rows after them stay: a
// mapping needs each of them after a crash, for the subjects that keys have left.
func (s *saver) plan(f *rowfile.File, saved []*keyindex.Snapshot) {
	// In a format, a deletion may be an event with the old row, which must not stay.
	s.due = &rowfile.Sweep{File: f, Keep: saved[0].Offsets(s.b.cfg.format(s.topic).Value == port.Unchanged)}
	for i, p := range s.parts[:min(len(s.parts), len(s.due.Keep))] {
		to := saved[0].Part(int32(i)).Next
		for k, x := range s.indexes {
			to = min(to, x.of(p).Scale.Kafka(saved[k].Part(int32(i)).Next))
		}
		first, _ := slices.BinarySearch(s.due.Keep[i], port.Offset(s.starts[i].Load()))
		s.due.To, s.due.Keep[i] = append(s.due.To, to), s.due.Keep[i][first:]
	}
}

// sweep takes one step of the sweep that is due, and reports whether there may be more.
func (s *saver) sweep() (more bool) {
	if s.due == nil || time.Since(s.savedAt) < sweepDelay {
		return false
	}
	before := rowsOf(s.due.File)
	s.copy.write(false, func(f *rowfile.File) (err error) {
		if f == s.due.File {
			more, err = s.due.Step()
		}
		return err
	})
	if s.savedBytes = max(0, s.savedBytes-(before-rowsOf(s.due.File))); more {
		return true
	}
	if !s.due.Lazy {
		s.copy.write(true, func(*rowfile.File) error { s.copy.note.Swept = s.savedAt; return nil })
	}
	s.due = nil
	return false
}

// pause leaves three quarters of the disk's time to live records, unless new rows wait for the writer.
func (s *saver) pause(worked time.Duration) {
	if worked < time.Millisecond {
		return
	}
	select {
	case <-time.After(min(3*worked, 100*time.Millisecond)):
	case <-s.copy.wake:
		s.copy.wakeUp()
	case <-s.ctx.Done():
	}
}
