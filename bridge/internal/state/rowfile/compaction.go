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

// A Compaction removes rows: it copies the rows that stay into new segments, and removes the old segments. The
// file needs the space of one more segment meanwhile.
type Compaction struct {
	File *File
	// By partition: the rows before To are removed, unless they are in Keep, which is sorted.
	To   []port.Offset
	Keep [][]port.Offset
	// Lazy means that a segment stays as it is unless an eighth of it can go.
	Lazy bool
	// Lossy means that the rows which stay before To are not enough to build the state: see Part.Whole. A
	// lazy sweep becomes lossy when it skips a segment, because that segment may have the value of a key
	// whose deletion is about to be removed.
	Lossy bool
	// Pause, if not nil, is called after each piece of work, with the time that it took.
	Pause func(worked time.Duration)

	began     time.Time // when the current piece of work began
	next      int       // the segments before this one are done
	seenSwaps uint64    // File.replaced as this sweep last saw it; if that changes, next is invalid
	found     *segment  // search has found rows in it that must go
	b         []byte    // the buffer into which staying reads blocks
}

// boundsFor returns To and Keep for a span.
func (c *Compaction) boundsFor(partition int32, p *span) (to port.Offset, keep []port.Offset) {
	if int(partition) >= len(c.To) {
		return 0, nil
	}
	to, keep = c.To[partition], c.Keep[partition]
	from, _ := slices.BinarySearch(keep, p.first)
	until, _ := slices.BinarySearch(keep, p.last()+1)
	return to, keep[from:until]
}

// estimate estimates how many bytes of a segment stay, and reports whether any may go. See also search.
func (c *Compaction) estimate(s *segment) (keptBytes int64, due bool) {
	due = s == c.found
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

// sampleRemovableBytes estimates how many bytes of a segment can go, where rows differ in size and counts mislead. A block
// ends with the row that fills it, which is more likely a large one, so that row decides whether the whole
// block is counted.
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
		c.Pause(time.Since(c.began))
		c.began = time.Now()
	}
}

// deleteSegment removes a segment that was replaced, a piece at a time: a disk that discards what is freed does
// nothing else meanwhile, and live records wait for it.
func (c *Compaction) deleteSegment(s *segment) error {
	name := s.file.Name()
	piece := max(blockBytes, c.File.dir.segmentBytes/16)
	err := s.file.Close() // before it is truncated, so that readers can tell why a read fails: see moved
	for size := s.size - piece; size > 0 && err == nil && c.Pause != nil; size -= piece {
		err = os.Truncate(name, size)
		c.pause()
	}
	return errors.Join(err, os.Remove(name))
}

// verifySegment looks for rows to remove in a segment in which weigh has found none. weigh only compares counts, and
// Keep may name rows that the file never had because Kafka had removed them. Each of those would hide a row
// that must go. search sets found if there is such a row, and else moves on to the next segment.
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
			c.found = s
			return nil
		}
	}
	c.next++
	c.Lossy = c.Lossy || c.Lazy
	return nil
}

// eachKeptRow calls row with the rows of a span that stay, and subtracts the bytes of the others from shares.
func (c *Compaction) eachKeptRow(partition int32, p *span, userBytes UserBytes, row func(port.Offset, storedRow) error) error {
	to, keep := c.boundsFor(partition, p)
	for from := p.first; from <= p.last() && (len(keep) > 0 || p.last() >= to || len(userBytes) > 0); {
		refs, size := c.File.nextBlocks(partition, from, p.last())
		c.b = slices.Grow(c.b[:0], size)[:size]
		from = refs[len(refs)-1].last + 1
		err := readRows(refs, c.b, func(at port.Offset, stored storedRow) error {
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

// pickSegments returns the range [from, to) of the segments to merge into one. weigh must have found the segment at
// w.next due. Small neighbours are included, so that small segments do not pile up.
func (c *Compaction) pickSegments() (from, to int) {
	all := c.File.segments
	limit := c.File.maxSegmentBytes(all[c.next])
	var size, read int64
	takes := func(s *segment) bool {
		keptBytes, due := c.estimate(s)
		if read > 0 && (size+keptBytes > limit || read > 2*limit || !due && s.size > limit/4) {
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

// Step searches a segment, or replaces some and commits. It returns false if all were done. Only the writing
// goroutine may call it.
func (c *Compaction) Step() (more bool, _ error) {
	f := c.File
	if c.seenSwaps != f.segmentSwaps { // another sweep has moved the segments
		c.next, c.seenSwaps = 0, f.segmentSwaps
	}
	if c.next >= len(f.segments) {
		return false, nil
	}
	c.began = time.Now()
	defer c.pause()
	if _, due := c.estimate(f.segments[c.next]); !due {
		return true, f.guard(func() error { return c.verifySegment(f.segments[c.next]) })
	}
	from, to := c.pickSegments()
	old := slices.Clone(f.segments[from:to])
	return true, f.guard(func() error {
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
		f.compressor = compressor{} // it may have a row that goes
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
		f.committing.Lock() // no commit may forget the old segments and keep their entries
		f.replaceSegments(header, from, to, by)
		err = f.commit(func(tx *bbolt.Tx, _ *Header) (err error) {
			for _, s := range old {
				err = errors.Join(err, dropBucket(tx, entriesBucket(s.id)))
			}
			return err
		})
		f.committing.Unlock()
		for _, s := range old { // also after an error, which is the end of the whole file
			err = errors.Join(err, c.deleteSegment(s))
		}
		return err
	})
}

// syncBytes is how much a sweep writes between syncs. Live records wait for a sync of the same disk, and
// would wait behind a whole segment.
const syncBytes = 1 << 20

// copyKeptRows writes the rows that stay of some segments into a new one.
func (c *Compaction) copyKeptRows(old []*segment, into *segment, userBytes UserBytes) error {
	out := blockWriters.Get().(*blockWriter)
	compressor := newCompressor(into)
	defer out.release()
	out.reset(&compressor)
	var buffer []byte
	flush := func() error {
		err := into.write(out)
		into.addWritten(out, func(int32, *span) {})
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

// setCompactionBytes notes how many bytes a sweep has on the disk beside the file's segments.
func (f *File) setCompactionBytes(bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.compactionBytes = bytes
	f.reportSize()
}

// replaceSegments replaces the segments [from, to). The old ones still count in the file's size until the caller has
// removed them. head must be a clone, because replace changes it and makes it the file's head.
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
	spans := make(map[int32][]*span)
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
