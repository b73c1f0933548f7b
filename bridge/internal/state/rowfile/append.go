package rowfile

import (
	"encoding/binary"
	"encoding/json"
	"iter"
	"math/bits"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Batch has the records of a partition with offsets in [From, To.Next). Some offsets in that range may have no
// record.
type Batch struct {
	Partition int32
	From      port.Offset
	To        Checkpoint
	Records   []port.Record
	// [SkippedFrom, SkippedTo) has records that lists lack because they could not be read. It is usually empty, and the
	// file does not store it.
	SkippedFrom, SkippedTo port.Offset
	// IsSkippedReadable means that those records can be read now, but have no positions.
	IsSkippedReadable bool
}

// maxBytes returns an upper bound on the disk space that the batch's rows take.
func (batch *Batch) maxBytes() (n int) {
	for i := range batch.Records {
		n += binary.MaxVarintLen64 + 4 + RecordBytes(&batch.Records[i])
	}
	return n
}

// MaxBytesOf returns an upper bound on the disk space that the rows of the batches take.
func MaxBytesOf(batches []Batch) (n int64) {
	for i := range batches {
		n += int64(batches[i].maxBytes())
	}
	return n
}

// RowBytes returns the total size of the file's rows in bytes.
func (f *File) RowBytes() (bytes int64) {
	for _, part := range f.Header().Partitions {
		bytes += part.Bytes
	}
	return bytes
}

// maxAppendBytes limits the rows for one call of Append, because Append copies them into a buffer. The last batch may
// exceed it.
const maxAppendBytes = 1 << 20

// SplitForAppend divides batches into groups of a suitable size for one call of Append.
func SplitForAppend(batches []Batch) iter.Seq[[]Batch] {
	return func(yield func([]Batch) bool) {
		from, size := 0, 0
		for i := range batches {
			size += batches[i].maxBytes()
			if size >= maxAppendBytes || i == len(batches)-1 {
				if !yield(batches[from : i+1]) {
					return
				}
				from = i + 1
				size = 0
			}
		}
	}
}

// blockWriters pools the write buffers, because allocating a new one costs more than copying rows into it.
var blockWriters = sync.Pool{New: func() any { return new(blockWriter) }}

// reset empties the writer, and prepares it to append to the compressor's segment.
func (w *blockWriter) reset(c *compressor) {
	*w = blockWriter{b: w.b[:0], entries: w.entries[:0], compressor: c}
	if c.segment != nil {
		w.at = c.segment.size
	}
}

// release returns the writer to the pool.
func (w *blockWriter) release() {
	w.compressor = nil
	blockWriters.Put(w)
}

// nextCompressor returns a compressor for the segment that gets the next rows. It returns a copy, so that the file's
// own is unchanged if the rows are then rejected for lack of space.
func (f *File) nextCompressor() compressor {
	if len(f.segments) == 0 {
		return newCompressor(nil)
	}
	switch last := f.segments[len(f.segments)-1]; {
	case last.size >= f.maxSegmentBytes(last):
		return newCompressor(nil)
	case last != f.compressor.segment:
		return newCompressor(last)
	}
	return f.compressor
}

// Append adds batches to the file, and replaces the manifest unless that is nil. It ignores a batch that the file
// already has, or that begins beyond the file's end in its partition. It skips records without a key, which are not
// part of a state, and records of users who are over quota.
//
// Readers see the new rows at once, but they are durable only after the next Commit.
func (f *File) Append(batches []Batch, manifest json.RawMessage) error {
	size := int(MaxBytesOf(batches))
	w := blockWriters.Get().(*blockWriter)
	header := f.Header().clone()
	compressor := f.nextCompressor()
	defer w.release()
	w.reset(&compressor)
	if size > cap(w.b) { // The buffer is allocated at once, or it would be regrown many times in each burst.
		w.b = make([]byte, 0, 1<<bits.Len(uint(size)))
	}
	if manifest != nil {
		header.Manifest = manifest
	}
	quota := f.newQuotaCheck(header.UserBytes)
	for _, batch := range batches {
		part := header.Partitions[batch.Partition]
		before := len(w.b)
		if batch.From > part.Next || batch.To.Next <= part.Next {
			continue
		}
		for i := range batch.Records {
			switch r := &batch.Records[i]; {
			case r.Key == nil || r.Offset < part.Next:
			case !quota.admit(r, len(w.b)):
				part.CompleteFrom = r.Offset + 1
				f.skippedOverQuota.Store(true)
			default:
				from := w.beginRow(batch.Partition, r.Offset)
				w.b = AppendRecord(w.b, r)
				w.endRow(from, !isPublished(r))
				part.Rows++
			}
		}
		part.Checkpoint = batch.To
		part.Bytes += int64(len(w.b) - before)
		header.Partitions[batch.Partition] = part
	}
	if len(compressor.dictionaries) > 0 {
		header.Format = formatCompressed
	}
	if len(w.b) > 0 {
		if err := f.dir.checkSpace(f.topic, int64(len(w.b))); err != nil {
			return err
		}
	}
	return f.runGuarded(func() error { return f.append(w, header) })
}

// SkippedOverQuota reports whether, since the last call, Append has skipped a record because its user was over quota.
func (f *File) SkippedOverQuota() bool { return f.skippedOverQuota.Swap(false) }

// append writes the buffered blocks to a segment, and then makes their rows and the new header visible to readers
// atomically.
func (f *File) append(w *blockWriter, header *Header) (err error) {
	last := w.compressor.segment
	s := last
	if len(w.b) > 0 {
		if s == nil {
			s, err = f.newSegment()
			if err != nil {
				return err
			}
		}
		if err := s.write(w); err != nil {
			if s != last {
				_ = s.remove()
			}
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if s != last {
		f.segments = append(f.segments, s)
	}
	if len(w.b) > 0 {
		s.addWritten(w, f.addSpan)
		f.compressor = *w.compressor
		f.compressor.segment = s
	}
	f.header.Store(header)
	f.reportSize()
	return nil
}
