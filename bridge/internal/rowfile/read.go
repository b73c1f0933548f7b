package rowfile

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// stepBytes is how many bytes of rows or chunks are read at a time, plus one block or chunk.
const stepBytes = 2 << 20

// A spot is a block and its file.
type spot struct {
	file *os.File
	block
}

// spots calls yield with the blocks of a partition, from the one on that would have an offset. The caller
// holds mu.
func (f *File) spots(partition int32, from port.Offset, yield func(spot) bool) {
	spans := f.spans[partition]
	i, _ := slices.BinarySearchFunc(spans, from, func(s *span, o port.Offset) int { return cmp.Compare(s.last(), o) })
	for _, s := range spans[i:] {
		k, _ := slices.BinarySearchFunc(s.blocks, from, func(b block, o port.Offset) int { return cmp.Compare(b.last, o) })
		for _, b := range s.blocks[k:] {
			if !yield(spot{s.in.file, b}) {
				return
			}
		}
	}
}

// locate appends the blocks that would have some of the first offsets, which must rise. It returns their
// bytes, and how many offsets that were.
func (f *File) locate(spots []spot, partition int32, offsets []port.Offset) (_ []spot, size, n int) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for ; n < len(offsets) && (n == 0 || offsets[n] > offsets[n-1]); n++ {
		if len(spots) > 0 && offsets[n] <= spots[len(spots)-1].last {
			continue
		}
		if len(spots) == cap(spots) || size >= stepBytes {
			break
		}
		f.spots(partition, offsets[n], func(s spot) bool {
			spots, size = append(spots, s), size+int(s.size)
			return false
		})
	}
	return spots, size, n
}

// Expect lets the disk begin to read the first rows of several partitions, so that Get need not wait for
// it once in each. f may be nil.
func (f *File) Expect(wants []port.RowsWanted) {
	if f == nil || len(wants) < 2 {
		return
	}
	var together [32]spot
	for _, want := range wants {
		spots, _, _ := f.locate(together[:0], want.Partition, want.Offsets)
		for _, s := range spots {
			willRead(s.file, s.at, int64(s.size))
		}
	}
}

// blockBuffers has spare ones for Get.
var blockBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Get calls found with the record at each offset, or with nil, until that returns false. found must
// keep nothing of the record.
func (f *File) Get(partition int32, offsets []port.Offset, found func(*port.Record) bool) error {
	buffer := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buffer)
	return f.guard(func() error {
		var together [32]spot
		for more := true; more && len(offsets) > 0; {
			spots, size, n := f.locate(together[:0], partition, offsets)
			*buffer = slices.Grow((*buffer)[:0], size)[:size]
			err := readBlocks(spots, *buffer)
			if errors.Is(err, os.ErrClosed) && f.failed.Load() == nil {
				continue // a sweep has moved a block
			}
			if err == nil {
				more, err = pick(spots, *buffer, offsets[:n], found)
			}
			if err != nil {
				return err
			}
			offsets = offsets[n:]
		}
		return nil
	})
}

var errEnough = errors.New("no more rows are wanted")

// pick is Get in blocks that were read. It returns what found has last returned.
func pick(spots []spot, b []byte, offsets []port.Offset, found func(*port.Record) bool) (more bool, _ error) {
	more = true
	var r port.Record
	err := eachRow(spots, b, func(at port.Offset, record []byte) (err error) {
		for ; more && len(offsets) > 0 && offsets[0] < at; offsets = offsets[1:] {
			more = found(nil)
		}
		if !more || len(offsets) == 0 {
			return errEnough
		}
		if offsets[0] > at {
			return nil
		}
		if r, err = decodeRow(at, record); err == nil {
			more, offsets = found(&r), offsets[1:]
		}
		return err
	})
	if err == errEnough {
		return more, nil
	}
	for ; err == nil && more && len(offsets) > 0; offsets = offsets[1:] {
		more = found(nil)
	}
	return more, err
}

func decodeRow(at port.Offset, record []byte) (port.Record, error) {
	r, _, ok := ReadRecord(record)
	if r.Offset = at; !ok {
		return r, errRow
	}
	return r, nil
}

// step returns the blocks of a partition that are read next, up to the one that has until.
func (f *File) step(partition int32, from, until port.Offset) (spots []spot, size int) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	f.spots(partition, from, func(s spot) bool {
		spots, size = append(spots, s), size+int(s.size)
		return size < stepBytes && s.last < until
	})
	return spots, size
}

// readBlocks reads blocks into b, which has their size, and checks them.
func readBlocks(spots []spot, b []byte) error {
	parts := make([]spot, 0, 32) // neighbours are read together
	for _, s := range spots {
		if n := len(parts) - 1; n >= 0 && parts[n].file == s.file && parts[n].at+int64(parts[n].size) == s.at {
			parts[n].size += s.size
		} else {
			parts = append(parts, s)
		}
	}
	rest := b
	for len(parts) > 0 && readCached(parts[0].file, rest[:parts[0].size], parts[0].at) {
		parts, rest = parts[1:], rest[parts[0].size:]
	}
	for _, s := range parts[min(1, len(parts)):] { // the disk reads them side by side
		willRead(s.file, s.at, int64(s.size))
	}
	for _, s := range parts {
		if _, err := s.file.ReadAt(rest[:s.size], s.at); err == io.EOF {
			return errRow
		} else if err != nil {
			return err
		}
		rest = rest[s.size:]
	}
	for _, s := range spots {
		if crc32.Checksum(b[:s.size], castagnoli) != s.sum {
			return errRow
		}
		b = b[s.size:]
	}
	return nil
}

// eachRow calls row with each offset and record in blocks that were read.
func eachRow(spots []spot, all []byte, row func(at port.Offset, record []byte) error) error {
	for _, s := range spots {
		b, at := all[:s.size], port.Offset(0)
		for all = all[s.size:]; len(b) > 0; {
			distance, n := binary.Uvarint(b)
			if n <= 0 || len(b) < n+4 || uint64(binary.LittleEndian.Uint32(b[n:])) > uint64(len(b)-n-4) {
				return errRow
			}
			end := n + 4 + int(binary.LittleEndian.Uint32(b[n:]))
			at += port.Offset(distance)
			if err := row(at, b[n+4:end:end]); err != nil {
				return err
			}
			b = b[end:]
		}
	}
	return nil
}

var errRow = fmt.Errorf("%w: a row is not as it was written", ErrDamaged)

// readRows is readBlocks and eachRow.
func readRows(spots []spot, b []byte, row func(at port.Offset, record []byte) error) error {
	if err := readBlocks(spots, b); err != nil {
		return err
	}
	return eachRow(spots, b, row)
}

// Scan calls emit with the records of a partition from an offset on, some at a time. Nothing may
// write meanwhile.
func (f *File) Scan(partition int32, from port.Offset, emit func([]port.Record) error) error {
	if from < f.Head().Parts[partition].Whole {
		return ErrLeftOut
	}
	for end := f.Head().Parts[partition].Next; ; {
		spots, size := f.step(partition, from, end)
		var records []port.Record
		err := f.guard(func() error {
			return readRows(spots, make([]byte, size), func(at port.Offset, record []byte) error {
				if at < from {
					return nil
				}
				r, err := decodeRow(at, record)
				records = append(records, r)
				return err
			})
		})
		if err != nil || len(spots) == 0 {
			return err
		}
		if err := emit(records); err != nil {
			return err
		}
		from = spots[len(spots)-1].last + 1
	}
}
