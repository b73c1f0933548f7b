package keyoffsets

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// A file is a sorted memtable on the disk. It is opened for each read, because there may be a thousand.
//
//	file    = entries footer length(4) checksum(4)
//	footer  = format entries oldest blocks sources
//	block   = firstHash(8) checksum(4)
//	source  = topic partition end
type file struct {
	path string
	size int64
	footer
}

type footer struct {
	entries int64
	oldest  int64
	blocks  []byte // This has blockBytes for each block.
}

const (
	fileFormat   = 1
	blockEntries = 512
	blockBytes   = 12
	trailerBytes = 8
	// maxReadBlocks is how many blocks hold denseEntries at any alignment.
	maxReadBlocks = denseEntries/blockEntries + 1
	// readBufferBytes is what a table needs for one read.
	readBufferBytes = maxReadBlocks * blockEntries * entryBytes
)

func encodeFile(m *memtable) []byte {
	entries, ends := m.sorted()
	b := make([]byte, 0, len(entries)*(entryBytes+1))
	var blocks []byte
	for block := range slices.Chunk(entries, blockEntries) {
		start := len(b)
		for _, e := range block {
			b = appendEntry(b, e)
		}
		blocks = order.AppendUint32(order.AppendUint64(blocks, block[0].hash), checksum(b[start:]))
	}
	start := len(b)
	for _, n := range []int64{fileFormat, int64(len(entries)), m.oldest, int64(len(blocks) / blockBytes)} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	b = append(b, blocks...)
	for tp, end := range ends {
		b = binary.AppendUvarint(appendSource(b, tp), uint64(end))
	}
	return order.AppendUint32(order.AppendUint32(b, uint32(len(b)-start)), checksum(b[start:]))
}

// openFile reads a file's footer. ends has the end of what the file covers of each partition in Kafka.
func openFile(path string) (_ *file, ends map[port.TopicPartition]port.Offset, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	foot, ends, err := readFooter(f, info.Size())
	return &file{path: path, size: info.Size(), footer: foot}, ends, err
}

func readFooter(f io.ReaderAt, size int64) (foot footer, ends map[port.TopicPartition]port.Offset, err error) {
	var trailer [trailerBytes]byte
	if size < trailerBytes {
		return foot, nil, errDamaged
	}
	if err := readAt(f, trailer[:], size-trailerBytes); err != nil {
		return foot, nil, err
	}
	start := size - trailerBytes - int64(order.Uint32(trailer[:]))
	if start < 0 {
		return foot, nil, errDamaged
	}
	r := reader{rest: make([]byte, size-trailerBytes-start)}
	if err := readAt(f, r.rest, start); err != nil {
		return foot, nil, err
	}
	if checksum(r.rest) != order.Uint32(trailer[4:]) || r.number() != fileFormat {
		return foot, nil, errDamaged
	}
	foot = footer{entries: int64(r.number()), oldest: int64(r.number()), blocks: slices.Clone(r.items(blockBytes))}
	ends = make(map[port.TopicPartition]port.Offset)
	for len(r.rest) > 0 {
		tp := r.source()
		ends[tp] = port.Offset(r.number())
	}
	if r.hasFailed || foot.entries != start/entryBytes || int64(len(foot.blocks)) != (foot.entries+blockEntries-1)/blockEntries*blockBytes {
		return foot, nil, errDamaged
	}
	return foot, ends, nil
}

func readAt(f io.ReaderAt, b []byte, at int64) error {
	n, err := f.ReadAt(b, at)
	if n == len(b) {
		return nil
	}
	if errors.Is(err, io.EOF) {
		return errDamaged
	}
	return err
}

// read returns the offsets of the entries with hashes from low to high, unless buffer has no room for their blocks.
func (f *file) read(low, high uint64, buffer []byte) (offsets []port.Offset, isDense bool, err error) {
	first, end := f.blocksOf(low, high)
	if end-first > maxReadBlocks {
		return nil, true, nil
	}
	offsets, err = f.readBlocks(first, end, low, high, buffer)
	return offsets, false, err
}

// blocksOf returns the blocks that may have hashes from low to high.
func (f *file) blocksOf(low, high uint64) (first, end int) {
	blocks := len(f.blocks) / blockBytes
	firstHash := func(i int) uint64 { return order.Uint64(f.blocks[i*blockBytes:]) }
	first = max(0, sort.Search(blocks, func(i int) bool { return firstHash(i) >= low })-1)
	return first, sort.Search(blocks, func(i int) bool { return firstHash(i) > high })
}

// readBlocks is read within blocks for which buffer has room.
func (f *file) readBlocks(first, end int, low, high uint64, buffer []byte) (offsets []port.Offset, err error) {
	if end <= first {
		return nil, nil
	}
	opened, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	start := int64(first) * blockEntries
	buffer = buffer[:(min(int64(end)*blockEntries, f.entries)-start)*entryBytes]
	if err := readAt(opened, buffer, start*entryBytes); err != nil {
		return nil, err
	}
	i := first
	for block := range slices.Chunk(buffer, blockEntries*entryBytes) {
		if checksum(block) != order.Uint32(f.blocks[i*blockBytes+8:]) {
			return nil, errDamaged
		}
		for ; len(block) > 0; block = block[entryBytes:] {
			if e := entryAt(block); low <= e.hash && e.hash <= high {
				offsets = append(offsets, e.offset)
			}
		}
		i++
	}
	return offsets, nil
}

// coverage implements table.
func (f *file) coverage(marker uint64, buffer []byte) (ranges []Range, err error) {
	ends, _, err := f.read(marker, marker, buffer)
	for i := 0; i+1 < len(ends); i += 2 {
		ranges = append(ranges, Range{ends[i], ends[i+1]})
	}
	return ranges, err
}

// find implements table.
func (f *file) find(q hashQuery, buffer []byte) (offsets []port.Offset, isDense bool, err error) {
	offsets, isDense, err = f.read(q.low, q.high, buffer)
	if isDense || err != nil {
		return nil, isDense, err
	}
	ofAnyKey, isDense, err := f.read(q.anyKey, q.anyKey, buffer)
	return append(offsets, ofAnyKey...), isDense, err
}

// newest implements table. The entries of one hash are sorted by offset, so a binary search finds the range's end.
func (f *file) newest(hash uint64, within Range, buffer []byte) (offsets []port.Offset, from port.Offset, err error) {
	first, end := f.blocksOf(hash, hash)
	for low := first + 1; end-first > maxReadBlocks && low < end; { // All blocks after the first begin with the hash.
		middle := (low + end) / 2
		offsets, err = f.readBlocks(middle, middle+1, hash, hash, buffer)
		if err != nil || len(offsets) == 0 {
			return nil, 0, cmp.Or(err, errDamaged)
		}
		if offsets[0] < within.To {
			low = middle + 1
		} else {
			end = middle
		}
	}
	offsets, err = f.readBlocks(max(first, end-maxReadBlocks), end, hash, hash, buffer)
	if end-first > maxReadBlocks && len(offsets) > 0 {
		return offsets, max(within.From, offsets[0]), err
	}
	return offsets, within.From, err
}
