package rowfile

import (
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Compaction removes obsolete rows from a file. It copies the rows to keep into new segments and deletes the old
// segments, so it temporarily needs the disk space of one more segment. The caller sets the exported fields, and calls
// Step until that returns false.
type Compaction struct {
	File *File
	// To and Keep are indexed by partition. The rows before the offset To are removed, except those whose offsets are
	// in Keep, which must be sorted.
	To   []port.Offset
	Keep [][]port.Offset
	// Lazy means that a segment is rewritten only if that frees at least an eighth of it.
	Lazy bool
	// Lossy means that the rows that remain before To are not enough to rebuild an index, so PartitionInfo.CompleteFrom
	// is advanced. A lazy compaction becomes lossy when it skips a segment, because that segment may keep an old value
	// of a key whose tombstone is removed from a later one.
	Lossy bool
	// Pause, if not nil, is called after each unit of work with the time that the work took. It may sleep to throttle
	// the compaction.
	Pause func(worked time.Duration)

	workStartedAt    time.Time // workStartedAt is when the current unit of work began.
	next             int       // next is the index of the first segment that is not done yet.
	seenSwaps        uint64    // seenSwaps is File.segmentSwaps as last seen. If that has changed, next is invalid.
	hasRemovableRows *segment  // verifySegment has found rows to remove in this segment.
	buffer           []byte    // eachKeptRow reads blocks into this buffer.
}

// boundsFor returns the partition's To, and the part of its Keep that falls within a span.
func (c *Compaction) boundsFor(partition int32, p *partitionSpan) (to port.Offset, keep []port.Offset) {
	if int(partition) >= len(c.To) {
		return 0, nil
	}
	to, keep = c.To[partition], c.Keep[partition]
	from, _ := slices.BinarySearch(keep, p.first)
	until, _ := slices.BinarySearch(keep, p.last()+1)
	return to, keep[from:until]
}

// estimateKept guesses from row counts how many bytes of a segment will be kept, and reports whether the segment should
// be rewritten. It reads nothing from disk, and may miss removable rows: see verifySegment.
func (c *Compaction) estimateKept(s *segment) (keptBytes int64, due bool) {
	due = s == c.hasRemovableRows
	for partition, p := range s.spans {
		to, keep := c.boundsFor(partition, p)
		rows := min(p.rows, int64(len(keep))+int64(max(0, p.last()+1-to)))
		keptBytes += p.bytes * rows / p.rows
		due = due || p.first < to && int64(len(keep)) < p.rows
	}
	if c.Lazy {
		return keptBytes, due && keptBytes <= s.size-s.size/8 || c.sampleRemovableBytes(s) > s.size/8
	}
	return keptBytes, due
}

// sampleRemovableBytes estimates how many bytes of a segment can be removed, for the case that rows differ so much in
// size that row counts mislead. It counts a whole block if the block's last row is removable. That row filled the
// block, so large rows are sampled in proportion to their size.
func (c *Compaction) sampleRemovableBytes(s *segment) (bytes int64) {
	for partition, p := range s.spans {
		to, keep := c.boundsFor(partition, p)
		for _, b := range p.blocks {
			if _, stays := slices.BinarySearch(keep, b.last); !stays && b.last < to {
				bytes += int64(b.size)
			}
		}
	}
	return bytes
}

func (c *Compaction) pause() {
	if c.Pause != nil {
		c.Pause(time.Since(c.workStartedAt))
		c.workStartedAt = time.Now()
	}
}

// deleteSegment deletes a segment that has been replaced. If the compaction is throttled, it truncates the file piece
// by piece first, because a disk that discards (TRIMs) freed space stalls all other I/O meanwhile, which delays live
// records.
func (c *Compaction) deleteSegment(s *segment) error {
	name := s.file.Name()
	piece := max(blockBytes, c.File.dir.segmentBytes/16)
	// The file is closed before it is truncated, so that readers can tell why a read has failed: see wasMoved.
	err := s.file.Close()
	for size := s.size - piece; size > 0 && err == nil && c.Pause != nil; size -= piece {
		err = os.Truncate(name, size)
		c.pause()
	}
	return errors.Join(err, os.Remove(name))
}

// verifySegment reads a segment in which estimateKept has found nothing to remove, and checks that. estimateKept only
// compares counts, and Keep may list offsets that the file never had because Kafka had already removed them. Each such
// offset can hide a row that must be removed. verifySegment sets hasRemovableRows if there is such a row, and else
// advances to the next segment.
func (c *Compaction) verifySegment(s *segment) error {
	for partition, p := range s.spans {
		if to, _ := c.boundsFor(partition, p); c.Lazy || p.first >= to || p.rows == int64(p.last()+1-p.first) {
			continue
		}
		rows := int64(0)
		if err := c.eachKeptRow(partition, p, nil, func(port.Offset, storedRow) error { rows++; return nil }); err != nil {
			return err
		}
		if rows < p.rows {
			c.hasRemovableRows = s
			return nil
		}
	}
	c.next++
	c.Lossy = c.Lossy || c.Lazy
	return nil
}

// eachKeptRow calls row for each row of a span that the compaction keeps. It subtracts the removed rows from userBytes.
func (c *Compaction) eachKeptRow(partition int32, p *partitionSpan, userBytes UserBytes, row func(port.Offset, storedRow) error) error {
	to, keep := c.boundsFor(partition, p)
	for from := p.first; from <= p.last() && (len(keep) > 0 || p.last() >= to || len(userBytes) > 0); {
		refs, size := c.File.nextBlocks(partition, from, p.last())
		c.buffer = slices.Grow(c.buffer[:0], size)[:size]
		from = refs[len(refs)-1].last + 1
		err := readRows(refs, c.buffer, func(at port.Offset, stored storedRow) error {
			for len(keep) > 0 && keep[0] < at {
				keep = keep[1:]
			}
			if at >= to || len(keep) > 0 && keep[0] == at {
				return row(at, stored)
			}
			if len(userBytes) > 0 && !stored.compressed {
				userBytes.subtract(stored.b)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pickSegments returns the range [from, to) of the segments to merge into one. It begins with the segment at index
// next, which estimateKept must have found due. Small neighbours are included, so that small segments do not pile up.
func (c *Compaction) pickSegments() (from, to int) {
	all := c.File.segments
	limit := c.File.maxSegmentBytes(all[c.next])
	var size, read int64
	takes := func(s *segment) bool {
		keptBytes, due := c.estimateKept(s)
		exceedsLimits := size+keptBytes > limit || read > 2*limit
		isWorthRewriting := due || s.size <= limit/4
		if read > 0 && (exceedsLimits || !isWorthRewriting) {
			return false
		}
		size += keptBytes
		read += s.size
		return true
	}
	from, to = c.next, c.next
	for to < len(all) && takes(all[to]) {
		to++
	}
	for from > 0 && all[from-1].size <= limit/4 && takes(all[from-1]) {
		from--
	}
	return from, to
}

// Step does the next piece of the compaction: it either checks one segment, or rewrites a few and commits. It returns
// false once all segments are done. Only the writing goroutine may call it.
func (c *Compaction) Step() (more bool, _ error) {
	f := c.File
	if c.seenSwaps != f.segmentSwaps { // Another compaction has replaced segments, so this one starts over.
		c.next, c.seenSwaps = 0, f.segmentSwaps
	}
	if c.next >= len(f.segments) {
		return false, nil
	}
	c.workStartedAt = time.Now()
	defer c.pause()
	if _, due := c.estimateKept(f.segments[c.next]); !due {
		return true, f.runGuarded(func() error { return c.verifySegment(f.segments[c.next]) })
	}
	from, to := c.pickSegments()
	old := slices.Clone(f.segments[from:to])
	return true, f.runGuarded(func() error {
		defer f.setCompactionBytes(0)
		s, err := f.newSegment()
		if err != nil {
			return err
		}
		header := f.Header().clone()
		if err := c.copyKeptRows(old, s, header.UserBytes); err != nil {
			return errors.Join(err, s.remove())
		}
		if len(s.dictionaries) > 0 {
			header.Format = formatCompressed
		}
		f.compressor = compressor{} // The file's compressor may refer to a row that is being removed.
		by := []*segment{s}
		if s.size == 0 {
			old = append(old, s)
			by = nil
		}
		for partition, part := range header.Partitions {
			if c.Lossy && int(partition) < len(c.To) {
				part.CompleteFrom = max(part.CompleteFrom, min(part.Next, c.To[partition]))
				header.Partitions[partition] = part
			}
		}
		f.segmentSwaps++
		c.next = from + len(by)
		c.seenSwaps = f.segmentSwaps
		// The swap and its commit happen under one lock. Otherwise a concurrent Commit could drop the old segments from
		// the header but leave their entries in bbolt.
		f.committing.Lock()
		f.replaceSegments(header, from, to, by)
		err = f.commit(func(tx *bbolt.Tx, _ *Header) (err error) {
			for _, s := range old {
				err = errors.Join(err, dropBucket(tx, entriesBucket(s.id)))
			}
			return err
		})
		f.committing.Unlock()
		for _, s := range old { // They are deleted even after an error, because the whole file is then discarded.
			err = errors.Join(err, c.deleteSegment(s))
		}
		return err
	})
}

// syncBytes is how many bytes a compaction writes between syncs. Live records wait for syncs on the same disk, and
// would be delayed if a whole segment were flushed at once.
const syncBytes = 1 << 20

// copyKeptRows copies the rows to keep from the old segments into a new one.
func (c *Compaction) copyKeptRows(old []*segment, into *segment, userBytes UserBytes) error {
	out := blockWriters.Get().(*blockWriter)
	compressor := newCompressor(into)
	defer out.release()
	out.reset(&compressor)
	var buffer []byte
	flush := func() error {
		err := into.write(out)
		into.addWritten(out, func(int32, *partitionSpan) {})
		out.reset(&compressor)
		c.File.setCompactionBytes(into.size)
		defer c.pause()
		return errors.Join(err, into.file.Sync())
	}
	for _, partition := range slices.Sorted(maps.Keys(c.File.spans)) {
		for _, s := range old {
			p := s.spans[partition]
			if p == nil {
				continue
			}
			err := c.eachKeptRow(partition, p, userBytes, func(at port.Offset, row storedRow) error {
				record, err := row.record(&buffer)
				if err != nil {
					return err
				}
				begin := out.beginRow(partition, at)
				out.b = append(out.b, record...)
				out.endRow(begin, row.compressed || len(record) >= minCompressBytes && !isPublishedEncoded(record))
				if len(out.b) >= syncBytes {
					return flush()
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return flush()
}

// setCompactionBytes records how much disk space a compaction uses in addition to the file's segments.
func (f *File) setCompactionBytes(bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.compactionBytes = bytes
	f.reportSize()
}

// replaceSegments replaces the segments [from, to) by others. The old ones still count towards the file's size until
// the caller has deleted them. header must be a clone, because replaceSegments changes it and makes it the file's
// header.
func (f *File) replaceSegments(header *Header, from, to int, by []*segment) {
	count := func(segments []*segment, sign int64) {
		for _, s := range segments {
			for partition, p := range s.spans {
				part := header.Partitions[partition]
				part.Rows += sign * p.rows
				part.Bytes += sign * p.bytes
				header.Partitions[partition] = part
			}
		}
	}
	count(f.segments[from:to], -1)
	count(by, 1)
	segments := slices.Concat(f.segments[:from], by, f.segments[to:])
	spans := make(map[int32][]*partitionSpan)
	for _, s := range segments {
		for partition, p := range s.spans {
			spans[partition] = append(spans[partition], p)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.compactionBytes = 0
	for _, s := range f.segments[from:to] {
		f.compactionBytes += s.size
	}
	f.segments, f.spans = segments, spans
	f.header.Store(header)
}
