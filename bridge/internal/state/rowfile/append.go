package rowfile

import (
	"encoding/binary"
	"encoding/json"
	"iter"
	"math/bits"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Batch is the records of a partition from an offset up to a place.
type Batch struct {
	Partition int32
	From      port.Offset
	To        Checkpoint
	Records   []port.Record
}

// bytes returns the most bytes that the rows of a run take.
func (batch *Batch) maxBytes() (n int) {
	for i := range batch.Records {
		n += binary.MaxVarintLen64 + 4 + RecordBytes(&batch.Records[i])
	}
	return n
}

// MaxBytesOf returns the most bytes that the rows of some runs take.
func MaxBytesOf(batches []Batch) (n int64) {
	for i := range batches {
		n += int64(batches[i].maxBytes())
	}
	return n
}

// RowBytes returns how many bytes the rows of the file have.
func (f *File) RowBytes() (bytes int64) {
	for _, part := range f.Header().Partitions {
		bytes += part.Bytes
	}
	return bytes
}

// maxAppendBytes is how many bytes of rows one Append should get; the last run may exceed it. It is limited
// because Append copies the rows into a buffer.
const maxAppendBytes = 1 << 20

// SplitForAppend divides runs among calls of Append.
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

// blockWriters keeps unused batches for reuse. New memory costs more than copying rows into it.
var blockWriters = sync.Pool{New: func() any { return new(blockWriter) }}

// reset empties a batch for the blocks that follow those of a packer's segment.
func (w *blockWriter) reset(c *compressor) {
	*w = blockWriter{b: w.b[:0], entries: w.entries[:0], compressor: c}
	if c.segment != nil {
		w.at = c.segment.size
	}
}

// release gives a batch back for reuse.
func (w *blockWriter) release() {
	w.compressor = nil
	blockWriters.Put(w)
}

// nextCompressor returns a packer for the segment that gets the next rows. It is a copy, because they may be refused.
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

// Append adds the runs that continue what the file has, and replaces the note unless that is nil.
// Records without a key have no state, and are left out. Readers get the rows at once, but a crash
// undoes all that was appended since the last Commit.
func (f *File) Append(batches []Batch, manifest json.RawMessage) error {
	size := int(MaxBytesOf(batches))
	w := blockWriters.Get().(*blockWriter)
	header := f.Header().clone()
	compressor := f.nextCompressor()
	defer w.release()
	w.reset(&compressor)
	if size > cap(w.b) { // else it would grow step by step in each burst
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
	return f.guard(func() error { return f.append(w, header) })
}

// SkippedOverQuota reports whether Append has left out a user's record since the last call.
func (f *File) SkippedOverQuota() bool { return f.skippedOverQuota.Swap(false) }

// append writes a batch, and then makes its rows and the new head visible to readers together.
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
