package rowfile

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// maxReadBytes limits how many bytes of rows or index chunks are read at a time. The last block or chunk may exceed it.
const maxReadBytes = 2 << 20

// A blockRef has all that is needed to read a block without a lock: its location, its segment's file and that segment's
// dictionaries.
type blockRef struct {
	file         *os.File
	dictionaries []dictionary
	block
}

// wasMoved reports whether a compaction has closed the block's segment. A read that overlapped with that may have
// returned garbage, and must be retried.
func (s blockRef) wasMoved() bool {
	_, err := s.file.Stat()
	return errors.Is(err, os.ErrClosed)
}

// eachBlockFrom calls yield with the blocks of a partition in order, beginning with the first that ends at or after the
// offset from. The caller holds mu.
func (f *File) eachBlockFrom(partition int32, from port.Offset, yield func(blockRef) bool) {
	spans := f.spans[partition]
	after := sort.Search(len(spans), func(i int) bool { return spans[i].first > from })
	for _, s := range spans[max(after-1, 0):] {
		for _, b := range s.blocks[s.find(from):] {
			if !yield(blockRef{s.segment.file, s.segment.dictionaries, b}) {
				return
			}
		}
	}
}

// find returns the index of the first block that ends at or after an offset. It narrows the binary search by
// interpolation, as if all rows had the same size, because each step of the search costs a CPU cache miss.
func (s *partitionSpan) find(at port.Offset) int {
	from := 0
	to := len(s.blocks)
	if last := s.last(); s.first <= at && at <= last {
		guess := int(float64(at-s.first) / float64(last-s.first+1) * float64(to))
		if near := guess - 2; near > 0 && s.blocks[near-1].last < at {
			from = near
		}
		if near := guess + 2; near < to && s.blocks[near].last >= at {
			to = near
		}
	}
	return from + sort.Search(to-from, func(i int) bool { return s.blocks[from+i].last >= at })
}

// maxReadBlocks is how many blocks GetAll reads at a time.
const maxReadBlocks = 64

// A blockLookup is one step of GetAll: the blocks that it reads together, and the buffers for them.
type blockLookup struct {
	blocks []blockRef
	size   int // size is the total size of the blocks in bytes.
	b      []byte
	record []byte // record is the buffer into which compressed rows are decompressed.
	parts  []lookupPart
}

// A lookupPart is the portion of a lookup that serves one of GetAll's requests: the request's index, its offsets, and
// the number and total size of its blocks.
type lookupPart struct {
	request      int
	offsets      []port.Offset
	blocks, size int
}

var blockLookups = sync.Pool{New: func() any { return new(blockLookup) }}

// addBlocksFor adds to l the blocks that may contain the offsets. It stops when l is full, or at an offset that is not
// greater than the one before. It returns how many offsets it has covered. The caller holds mu.
func (f *File) addBlocksFor(l *blockLookup, want int, partition int32, offsets []port.Offset) (n int) {
	before := len(l.blocks)
	size := l.size
	for ; n < len(offsets) && (n == 0 || offsets[n] > offsets[n-1]); n++ {
		if len(l.blocks) > before && offsets[n] <= l.blocks[len(l.blocks)-1].last {
			continue
		}
		if len(l.blocks) == maxReadBlocks || l.size >= maxReadBytes {
			break
		}
		f.eachBlockFrom(partition, offsets[n], func(s blockRef) bool {
			l.blocks = append(l.blocks, s)
			l.size += int(s.size)
			return false
		})
	}
	l.parts = append(l.parts, lookupPart{want, offsets[:n], len(l.blocks) - before, l.size - size})
	return n
}

// A requestCursor points to the next offset to look up: wants[want].Offsets[offset].
type requestCursor struct{ want, offset int }

// planLookup fills l with the blocks for the next offsets, starting at a cursor. It returns the cursor for the next
// step.
func (f *File) planLookup(l *blockLookup, wants []port.RowsWanted, at requestCursor) requestCursor {
	l.blocks, l.size, l.parts = l.blocks[:0], 0, l.parts[:0]
	f.mu.RLock()
	defer f.mu.RUnlock()
	for ; at.want < len(wants); at = (requestCursor{want: at.want + 1}) {
		w := &wants[at.want]
		at.offset += f.addBlocksFor(l, at.want, w.Partition, w.Offsets[at.offset:])
		if at.offset < len(w.Offsets) {
			break
		}
	}
	return at
}

// On a disk that hangs, each reader blocks an OS thread, and the Go runtime aborts a process that has 10,000 threads.
// So at most maxReaders read at the same time, and others give up after readerTimeout.
const (
	maxReaders    = 256
	readerTimeout = 2 * time.Second
)

// ErrBusy means that too many readers are waiting for the disk. The file remains usable.
var ErrBusy = errors.New("too many readers wait for the disk")

// acquireReader takes a permit from the semaphore of readers. It returns ErrBusy if none becomes free within
// readerTimeout.
func (d *Dir) acquireReader(ctx context.Context) error {
	select {
	case d.readers <- struct{}{}:
		return nil
	default:
	}
	waitctx.Announce(ctx)
	select {
	case d.readers <- struct{}{}:
		return nil
	case <-time.After(readerTimeout):
		return ErrBusy
	}
}

// GetAll looks up the offsets of each request in wants. For each offset it calls found with the index of the request
// and the record, or with nil if the file lacks the record, until found returns false. The record is valid only during
// the call. The reads for all partitions are issued together, so they share one wait for the disk. That wait is
// announced to ctx, but cannot be cancelled.
func (f *File) GetAll(ctx context.Context, wants []port.RowsWanted, found func(want int, r *port.Record) bool) error {
	if !slices.ContainsFunc(wants, func(w port.RowsWanted) bool { return len(w.Offsets) > 0 }) {
		return nil
	}
	if err := f.dir.acquireReader(ctx); err != nil {
		return err
	}
	defer func() { <-f.dir.readers }()
	l := blockLookups.Get().(*blockLookup)
	defer blockLookups.Put(l)
	return f.runGuarded(func() error {
		for at := (requestCursor{}); at.want < len(wants); {
			next := f.planLookup(l, wants, at)
			l.b = slices.Grow(l.b[:0], l.size)[:l.size]
			err := readBlocks(ctx, l.blocks, l.b)
			if err != nil && f.firstErr.Load() == nil && slices.ContainsFunc(l.blocks, blockRef.wasMoved) {
				continue
			} else if err != nil {
				return err
			}
			refs, b := l.blocks, l.b
			for _, p := range l.parts {
				if more, err := l.emitRecords(refs[:p.blocks], b[:p.size], p.offsets, func(r *port.Record) bool { return found(p.request, r) }); err != nil || !more {
					return err
				}
				refs, b = refs[p.blocks:], b[p.size:]
			}
			at = next
		}
		return nil
	})
}

var errStopReading = errors.New("no more rows are wanted")

// emitRecords calls found for each offset of one request, with its record from blocks that were already read into b, or
// with nil. more is false if found has asked to stop.
func (l *blockLookup) emitRecords(refs []blockRef, b []byte, offsets []port.Offset, found func(*port.Record) bool) (more bool, _ error) {
	more = true
	var r port.Record
	err := eachRow(refs, b, func(at port.Offset, row storedRow) (err error) {
		for ; more && len(offsets) > 0 && offsets[0] < at; offsets = offsets[1:] {
			more = found(nil)
		}
		if !more || len(offsets) == 0 {
			return errStopReading
		}
		if offsets[0] > at {
			return nil
		}
		r, err = decodeRow(at, row, &l.record)
		if err == nil {
			more = found(&r)
			offsets = offsets[1:]
		}
		return err
	})
	if err == errStopReading {
		return more, nil
	}
	for ; err == nil && more && len(offsets) > 0; offsets = offsets[1:] {
		more = found(nil)
	}
	return more, err
}

// decodeRow returns the record of a row. It shares memory with the row or with buffer.
func decodeRow(at port.Offset, row storedRow, buffer *[]byte) (port.Record, error) {
	record, err := row.record(buffer)
	if err != nil {
		return port.Record{}, err
	}
	r, _, ok := ReadRecord(record)
	r.Offset = at
	if !ok {
		return r, errDamagedRow
	}
	return r, nil
}

// nextBlocks returns the next blocks of a partition to read, and their total size. They begin at the offset from, and
// end at the block that contains until, or earlier at a size limit.
func (f *File) nextBlocks(partition int32, from, until port.Offset) (refs []blockRef, size int) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	f.eachBlockFrom(partition, from, func(s blockRef) bool {
		refs = append(refs, s)
		size += int(s.size)
		limit := maxReadBytes
		if len(s.dictionaries) > 0 { // Compressed rows grow about tenfold when they are decompressed.
			limit /= 16
		}
		return size < limit && s.last < until
	})
	return refs, size
}

// readBlocks reads blocks into b, which must have their total size, and verifies their checksums.
func readBlocks(ctx context.Context, refs []blockRef, b []byte) error {
	type read struct {
		file *os.File
		at   int64
		into []byte
	}
	waiting := make([]read, 0, maxReadBlocks)
	for i, rest := 0, b; i < len(refs); {
		file := refs[i].file
		at := refs[i].at
		size := int64(0)
		// Adjacent blocks are read with one call.
		for ; i < len(refs) && refs[i].file == file && refs[i].at == at+size; i++ {
			size += int64(refs[i].size)
		}
		if !readCached(file, rest[:size], at) {
			waitctx.Announce(ctx)
			adviseWillNeed(file, at, size) // The hints let the disk read all missing blocks in parallel.
			waiting = append(waiting, read{file, at, rest[:size]})
		}
		rest = rest[size:]
	}
	for _, r := range waiting {
		if _, err := r.file.ReadAt(r.into, r.at); err == io.EOF {
			return errDamagedRow
		} else if err != nil {
			return err
		}
	}
	for _, s := range refs {
		if crc32.Checksum(b[:s.size], castagnoli) != s.checksum {
			return errDamagedRow
		}
		b = b[s.size:]
	}
	return nil
}

// eachRow parses blocks that were read into all, and calls row with the offset and payload of each row.
func eachRow(refs []blockRef, all []byte, row func(port.Offset, storedRow) error) error {
	for _, s := range refs {
		b := all[:s.size]
		at := port.Offset(0)
		for all = all[s.size:]; len(b) > 0; {
			distance, n := binary.Uvarint(b)
			if n <= 0 || len(b) < n+4 {
				return errDamagedRow
			}
			length := binary.LittleEndian.Uint32(b[n:])
			size := int(length &^ compressedFlag)
			if size > len(b)-n-4 {
				return errDamagedRow
			}
			end := n + 4 + size
			at += port.Offset(distance)
			if err := row(at, storedRow{b[n+4 : end : end], length&compressedFlag != 0, s.dictionaries}); err != nil {
				return err
			}
			b = b[end:]
		}
	}
	return nil
}

var errDamagedRow = fmt.Errorf("%w: a row is not as it was written", ErrDamaged)

// readRows reads blocks into b, and calls row for each of their rows.
func readRows(refs []blockRef, b []byte, row func(port.Offset, storedRow) error) error {
	if err := readBlocks(context.Background(), refs, b); err != nil {
		return err
	}
	return eachRow(refs, b, row)
}

// Scan calls emit with the stored records of a partition from an offset on, a batch at a time. It returns
// ErrRowsMissing if from is before PartitionInfo.CompleteFrom. Nothing may write to the file meanwhile.
func (f *File) Scan(partition int32, from port.Offset, emit func([]port.Record) error) error {
	if from < f.Header().Partitions[partition].CompleteFrom {
		return ErrRowsMissing
	}
	for end := f.Header().Partitions[partition].Next; ; {
		refs, size := f.nextBlocks(partition, from, end)
		if len(refs) == 0 {
			return f.runGuarded(func() error { return nil })
		}
		var records []port.Record
		var err error
		records, from, err = f.scanStep(refs, size, from)
		if err != nil {
			return err
		}
		if err := emit(records); err != nil {
			return err
		}
	}
}

// scanStep reads blocks with a total of size bytes, and returns their records from the offset from on, and the offset
// at which to continue. It stops early once it has decompressed maxReadBytes bytes.
func (f *File) scanStep(refs []blockRef, size int, from port.Offset) (records []port.Record, next port.Offset, err error) {
	next = refs[len(refs)-1].last + 1
	decompressed := 0
	add := func(at port.Offset, row storedRow) error {
		if at < from {
			return nil
		}
		if decompressed >= maxReadBytes {
			next = at
			return errStopReading
		}
		var buffer []byte
		r, err := decodeRow(at, row, &buffer)
		records = append(records, r)
		decompressed += len(buffer)
		return err
	}
	err = f.runGuarded(func() error {
		if err := readRows(refs, make([]byte, size), add); err != errStopReading {
			return err
		}
		return nil
	})
	return records, next, err
}
