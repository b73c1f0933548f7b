package rowfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A segment is an append-only file of blocks. Only the last segment grows, and none is ever overwritten. The offsets of
// each partition increase from segment to segment.
//
// A block has rows of one partition. A row has three fields: the difference between its offset and that of the block's
// previous row, the payload's length in 4 bytes, and the payload, which is the record and may be compressed
// (compress.go).
//
// bbolt stores a blockEntry for each committed block. Data without such an entry is removed when the file is opened.
// The rows themselves are not in bbolt, which would copy each row once more, write every page with its own system call,
// and make nothing readable before a sync. Under load such a writer falls behind, and must read Kafka again.
type segment struct {
	id   uint64
	file *os.File

	// File.mu guards the following fields once the segment has been added to the File.
	size         int64
	spans        map[int32]*partitionSpan
	dictionaries []dictionary // Dictionaries are only appended, so readers may keep the slice.
	committed    int64        // committed is the size of the blocks whose entries are in bbolt or being committed.
	entries      []byte       // entries has the encoded entries of the blocks that are not committed yet.
}

// A partitionSpan lists the blocks that one partition has in one segment. It has at least one block.
type partitionSpan struct {
	segment     *segment
	first       port.Offset
	rows, bytes int64
	blocks      []block
}

func (s *partitionSpan) last() port.Offset { return s.blocks[len(s.blocks)-1].last }

// A block is the in-memory index entry for a block on disk: the offset of its last row, and its position, size and
// checksum in the segment file.
type block struct {
	last           port.Offset
	at             int64
	size, checksum uint32
}

// A blockEntry is the stored description of a block. It has no file position, because each block follows the previous
// one.
type blockEntry struct {
	partition            int32
	first, last          port.Offset
	rows, size, checksum uint32
}

const (
	// segmentBytes is the size at which a segment is full. The last Append may exceed it. Smaller segments would cost
	// more file descriptors, and larger ones would lengthen each step of a compaction.
	segmentBytes = 32 << 20
	// blockBytes is the size at which a block is full. Its last row may exceed it. Each block costs 24 bytes of memory,
	// and must be read whole to get any of its rows.
	blockBytes = 4 << 10
)

func (e *blockEntry) append(b []byte) []byte {
	for _, n := range [...]uint64{uint64(e.partition), uint64(e.first), uint64(e.last - e.first), uint64(e.rows), uint64(e.size), uint64(e.checksum)} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func readEntry(b []byte) (_ blockEntry, rest []byte, ok bool) {
	var v [6]uint64
	for i := range v {
		n := 0
		v[i], n = binary.Uvarint(b)
		if n <= 0 {
			return blockEntry{}, nil, false
		}
		b = b[n:]
	}
	return blockEntry{int32(v[0]), port.Offset(v[1]), port.Offset(v[1] + v[2]), uint32(v[3]), uint32(v[4]), uint32(v[5])}, b, v[4] > 0
}

// addBlock registers a block at the end of the segment. If it is the partition's first block there, add returns the new
// span.
func (s *segment) addBlock(e blockEntry) (added *partitionSpan) {
	p := s.spans[e.partition]
	if p == nil {
		p = &partitionSpan{segment: s, first: e.first}
		s.spans[e.partition], added = p, p
	}
	p.blocks = append(p.blocks, block{e.last, s.size, e.size, e.checksum})
	p.rows += int64(e.rows)
	p.bytes += int64(e.size)
	s.size += int64(e.size)
	return added
}

// A blockWriter encodes rows into blocks in memory, before they are written to a segment.
type blockWriter struct {
	b       []byte
	entries []blockEntry
	open    blockEntry // open describes the unfinished block. It has no rows if there is none.

	compressor *compressor // compressor belongs to the segment that gets the blocks.
	at         int64       // at is the byte offset in that segment at which the blocks will begin.
}

// beginRow starts a row, whose record the caller then appends to b. It returns the index in b at which the record
// begins, which the caller passes to endRow.
func (w *blockWriter) beginRow(partition int32, at port.Offset) (from int) {
	if w.open.partition != partition || w.open.size >= blockBytes {
		w.closeBlock()
	}
	if w.open.rows == 0 {
		w.open = blockEntry{partition: partition, first: at}
	}
	before := len(w.b)
	w.b = append(binary.AppendUvarint(w.b, uint64(at-w.open.last)), 0, 0, 0, 0)
	w.open.last = at
	w.open.rows++
	w.open.size += uint32(len(w.b) - before)
	return len(w.b)
}

// endRow finishes a row by writing its length. If mayCompress is true, it first tries to compress the record.
func (w *blockWriter) endRow(from int, mayCompress bool) {
	flag := uint32(0)
	if mayCompress {
		if compressed := w.compressor.compress(w.b[from:], w.at+int64(from)); compressed != nil {
			w.b = append(w.b[:from], compressed...)
			flag = compressedFlag
		}
	}
	binary.LittleEndian.PutUint32(w.b[from-4:], uint32(len(w.b)-from)|flag)
	w.open.size += uint32(len(w.b) - from)
}

// closeBlock finishes the open block, and computes its checksum.
func (w *blockWriter) closeBlock() {
	if w.open.rows > 0 {
		w.open.checksum = crc32.Checksum(w.b[len(w.b)-int(w.open.size):], castagnoli)
		w.entries = append(w.entries, w.open)
	}
	w.open = blockEntry{}
}

// write writes the buffered blocks to the end of the segment file. Readers see them only after addWritten.
func (s *segment) write(w *blockWriter) error {
	w.closeBlock()
	_, err := s.file.WriteAt(w.b, s.size)
	return err
}

// addWritten registers the blocks and dictionaries that write has written, and calls added with each new span.
func (s *segment) addWritten(w *blockWriter, added func(int32, *partitionSpan)) {
	for _, e := range w.entries {
		if p := s.addBlock(e); p != nil {
			added(e.partition, p)
		}
		s.entries = e.append(s.entries)
	}
	for _, d := range w.compressor.dictionaries[len(s.dictionaries):] {
		s.dictionaries = append(s.dictionaries, d.withoutEncoderState())
	}
}

// maxSegmentBytes returns the size at which a segment is full. A segment with compressed rows is kept smaller, because
// a compaction must compress them again, and new rows wait for each of its steps.
func (f *File) maxSegmentBytes(s *segment) int64 {
	if len(s.dictionaries) > 0 {
		return f.dir.segmentBytes / 4
	}
	return f.dir.segmentBytes
}

func (f *File) segmentsPath() string { return f.dir.filePath(f.topic) + segmentsSuffix }

func segmentName(id uint64) string { return strconv.FormatUint(id, 10) }

func entriesBucket(id uint64) []byte { return []byte("blocks " + segmentName(id)) }

// entriesKey returns the bbolt key for the block entries of one commit: the byte offset at which their first block
// begins.
func entriesKey(at int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(at)) }

func (f *File) openSegment(id uint64, flags int) (*segment, error) {
	file, err := os.OpenFile(filepath.Join(f.segmentsPath(), segmentName(id)), os.O_RDWR|flags, 0o600)
	if err == nil {
		adviseRandom(file)
	}
	return &segment{id: id, file: file, spans: make(map[int32]*partitionSpan)}, err
}

// newSegment creates an empty segment file. The caller must add the segment to the File.
func (f *File) newSegment() (*segment, error) {
	f.lastID++
	return f.openSegment(f.lastID, os.O_CREATE|os.O_EXCL)
}

func (s *segment) remove() error { return errors.Join(s.file.Close(), os.Remove(s.file.Name())) }

// A segmentInfo is the stored description of a segment. Size is the number of committed bytes.
type segmentInfo struct {
	ID           uint64       `json:"ID"`
	Size         int64        `json:"Size"`
	Dictionaries []dictionary `json:"Models,omitempty"`
}

// loadSegment opens a segment, reads its block entries, and truncates what was not committed.
func (f *File) loadSegment(tx *bbolt.Tx, x segmentInfo) error {
	s, err := f.openSegment(x.ID, 0)
	if err != nil {
		return err
	}
	f.segments = append(f.segments, s)
	f.lastID = max(f.lastID, x.ID)
	damaged := fmt.Errorf("%w: segment %d", ErrDamaged, x.ID)
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	b := tx.Bucket(entriesBucket(x.ID))
	if b == nil || info.Size() < x.Size {
		return damaged
	}
	for s.size < x.Size {
		key := entriesKey(s.size)
		entries, ok := verifyChecksum(uint32(x.ID), key, b.Get(key))
		if !ok {
			return damaged
		}
		for more := true; more; more = len(entries) > 0 {
			var e blockEntry
			e, entries, ok = readEntry(entries)
			if !ok {
				return damaged
			}
			if p := s.addBlock(e); p != nil {
				f.addSpan(e.partition, p)
			}
		}
	}
	s.committed = s.size
	if s.size != x.Size {
		return damaged
	}
	if err := s.loadDictionaries(x.Dictionaries); err != nil {
		return err
	}
	if info.Size() > x.Size {
		return s.file.Truncate(x.Size)
	}
	return nil
}

func (f *File) addSpan(partition int32, p *partitionSpan) {
	f.spans[partition] = append(f.spans[partition], p)
}

// removeOrphanedSegments deletes the segment files that the header does not list: those that were never committed, and
// those that a compaction has replaced.
func (f *File) removeOrphanedSegments() error {
	if err := os.MkdirAll(f.segmentsPath(), 0o700); err != nil {
		return err
	}
	known := make(map[string]bool)
	for _, s := range f.segments {
		known[segmentName(s.id)] = true
	}
	files, err := os.ReadDir(f.segmentsPath())
	for _, file := range files {
		if !known[file.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(f.segmentsPath(), file.Name())))
		}
	}
	return err
}
