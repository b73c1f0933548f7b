package keyoffsets

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// A file has sorted entries of one keyspace, and never changes. It is opened for each read, because there may be many
// thousands.
//
//	file   = block... footer length(4) checksum(4)
//	footer = format keyspace oldest time replaced spans firstEntries
type file struct {
	number int64
	path   string
	size   int64
	footer
}

type footer struct {
	keyspace
	oldest int64 // This is the earliest timestamp of its records, or 0.
	// time orders the files of a topic for merges and eviction. It stands for the newest record: see topic.timeOf.
	time     int64
	replaced []int64 // A merge has made the file of those with these numbers, which a crash may have left.
	spans    []span  // They are sorted, and do not touch.
	blocks   []fileEntry

	extents   extents // They follow from spans.
	blocksEnd int64   // The footer begins here.
}

const (
	fileFormat   = 2
	trailerBytes = 8
)

func (foot *footer) appendTo(b []byte) []byte {
	start := len(b)
	b = appendKeyspace(appendNumbers(b, fileFormat), foot.keyspace)
	b = appendNumbers(appendNumbers(b, foot.oldest, foot.time, int64(len(foot.replaced))), foot.replaced...)
	b = appendNumbers(b, int64(len(foot.spans)))
	for _, s := range foot.spans {
		b = appendRange(appendSeriesID(b, s.seriesID), s.Range)
	}
	b = appendNumbers(b, int64(len(foot.blocks)))
	for _, first := range foot.blocks {
		b = order.AppendUint64(order.AppendUint64(b, first.hash), first.ordinal)
	}
	return order.AppendUint32(order.AppendUint32(b, uint32(len(b)-start)), checksum(b[start:]))
}

func openFile(number int64, path string) (*file, error) {
	opened, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	info, err := opened.Stat()
	if err != nil {
		return nil, err
	}
	foot, err := readFooter(opened, info.Size())
	return &file{number, path, info.Size(), foot}, err
}

func readFooter(f io.ReaderAt, size int64) (foot footer, err error) {
	var trailer [trailerBytes]byte
	if size < trailerBytes {
		return foot, errDamaged
	}
	if err := readAt(f, trailer[:], size-trailerBytes); err != nil {
		return foot, err
	}
	start := size - trailerBytes - int64(order.Uint32(trailer[:]))
	if start < 0 {
		return foot, errDamaged
	}
	encoded := make([]byte, size-trailerBytes-start)
	if err := readAt(f, encoded, start); err != nil {
		return foot, err
	}
	r := readerOf(encoded)
	if checksum(encoded) != order.Uint32(trailer[4:]) || r.Uvarint() != fileFormat {
		return foot, errDamaged
	}
	foot = footer{keyspace: r.keyspace(), oldest: int64(r.Uvarint()), time: int64(r.Uvarint()), blocksEnd: start}
	for range r.Count(1) {
		foot.replaced = append(foot.replaced, int64(r.Uvarint()))
	}
	for range r.Count(1) {
		foot.spans = append(foot.spans, span{r.seriesID(), r.offsets()})
	}
	foot.blocks = make([]fileEntry, r.Count(16))
	for i := range foot.blocks {
		foot.blocks[i] = fileEntry{order.Uint64(r.bytes(8)), order.Uint64(r.bytes(8))}
	}
	if r.Failed() || int64(len(foot.blocks)) != (start+blockBytes-1)/blockBytes {
		return footer{}, errDamaged
	}
	foot.spans = joinSpans(foot.spans)
	foot.extents = extentsOf(foot.spans)
	return foot, nil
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

// readBlock returns the runs of a block, which it reads into a buffer of blockBytes.
func (foot *footer) readBlock(from io.ReaderAt, i int, buffer []byte) ([]byte, error) {
	at := int64(i) * blockBytes
	buffer = buffer[:min(blockBytes, foot.blocksEnd-at)]
	if err := readAt(from, buffer, at); err != nil {
		return nil, err
	}
	return runsOf(buffer, foot.blocks[i])
}

// blocksOf returns the blocks that may have entries from low to high, including both.
func (foot *footer) blocksOf(low, high fileEntry) (first, end int) {
	after := func(e fileEntry) int {
		return sort.Search(len(foot.blocks), func(i int) bool { return e.isBefore(foot.blocks[i]) })
	}
	return max(0, after(low)-1), after(high)
}

// spansOf returns the spans of a partition, in all its epochs.
func (foot *footer) spansOf(partition int32) []span {
	spans := foot.spans[sort.Search(len(foot.spans), func(i int) bool { return foot.spans[i].partition >= partition }):]
	return spans[:sort.Search(len(spans), func(i int) bool { return spans[i].partition > partition })]
}

// spansIn returns the spans of a series that overlap a range.
func (foot *footer) spansIn(id seriesID, r Range) []span {
	first, _ := slices.BinarySearchFunc(foot.spans, r.From+1, func(s span, to port.Offset) int {
		return cmp.Or(s.compare(id), cmp.Compare(s.To, to))
	})
	end := first
	for end < len(foot.spans) && foot.spans[end].seriesID == id && foot.spans[end].From < r.To {
		end++
	}
	return foot.spans[first:end]
}

// A lostFileError says that a file is damaged or gone. After any other error, such as a lack of descriptors, it stays.
type lostFileError struct {
	error
	file *file
}

// readError returns the error of a read, as a lostFileError if it is one.
func (f *file) readError(err error) error {
	if errors.Is(err, errDamaged) || errors.Is(err, fs.ErrNotExist) {
		return lostFileError{err, f}
	}
	return err
}
