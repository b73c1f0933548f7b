package keyoffsets

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge/port"
)

// entryBytes is the size of an entry on the disk: eight bytes of hash, and six of offset.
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

func appendSource(b []byte, tp port.TopicPartition) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(tp.Topic))), tp.Topic...)
	return binary.AppendUvarint(b, uint64(tp.Partition))
}

// A reader takes values from bytes. After the first that is missing it returns zeros, and hasFailed is set.
type reader struct {
	rest      []byte
	hasFailed bool
}

func (r *reader) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.rest, r.hasFailed = nil, true
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

// items reads a count, and returns the bytes of so many items of a size.
func (r *reader) items(size int) []byte {
	count := r.number()
	if count > uint64(len(r.rest)/size) {
		r.rest, r.hasFailed = nil, true
		return nil
	}
	b := r.rest[:int(count)*size]
	r.rest = r.rest[len(b):]
	return b
}

func (r *reader) source() port.TopicPartition {
	return port.TopicPartition{Topic: string(r.items(1)), Partition: int32(r.number())}
}
