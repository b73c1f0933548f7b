package keyoffsets

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/binread"
)

// entryBytes is the size of an entry in the journal: eight bytes of hash, and six of offset.
const entryBytes = 14

var (
	errDamaged = errors.New("the file is damaged")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	order      = binary.LittleEndian
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

func appendEntry(b []byte, e Entry) []byte {
	return order.AppendUint16(order.AppendUint32(order.AppendUint64(b, e.hash), uint32(e.offset)), uint16(e.offset>>32))
}

func entryAt(b []byte) Entry {
	return Entry{order.Uint64(b), port.Offset(order.Uint32(b[8:])) | port.Offset(order.Uint16(b[12:]))<<32}
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

func appendKeyspace(b []byte, k keyspace) []byte {
	b = append(appendNumbers(b, int64(len(k.Name))), k.Name...)
	b = append(appendNumbers(b, int64(len(k.Source))), k.Source...)
	return append(b, k.salt[:]...)
}

func appendSeriesID(b []byte, id seriesID) []byte {
	return order.AppendUint64(appendNumbers(b, int64(id.partition)), id.epoch)
}

func appendRange(b []byte, r Range) []byte {
	return appendNumbers(b, int64(r.From), int64(r.To-r.From))
}

// A reader takes values from bytes. After the first that is missing it returns zeros.
type reader struct{ binread.Slice }

func readerOf(b []byte) reader { return reader{binread.Of(b)} }

// bytes reads a field of a fixed size. It returns that many zeros after a failure, so callers need not check first.
func (r *reader) bytes(size int) []byte {
	if b := r.Next(uint64(size)); b != nil {
		return b
	}
	return make([]byte, size)
}

// items reads a count, and returns the bytes of so many items of a size.
func (r *reader) items(size int) []byte { return r.Next(uint64(r.Count(size) * size)) }

func (r *reader) keyspace() keyspace {
	return keyspace{Topic{string(r.items(1)), string(r.items(1))}, [16]byte(r.bytes(16))}
}

func (r *reader) seriesID() seriesID { return seriesID{int32(r.Uvarint()), order.Uint64(r.bytes(8))} }

func (r *reader) offsets() Range {
	from, length := r.Uvarint(), r.Uvarint()
	if from >= offsetLimit || length == 0 || length >= offsetLimit {
		r.Fail()
	}
	return Range{port.Offset(from), port.Offset(from + length)}
}
