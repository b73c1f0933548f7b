package rowfile

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge/port"
)

// AppendRecord appends the encoding of a record without its offset: the timestamp, key, value, number of headers, and
// each header's key and value. Each key and value is preceded by its length plus one, and a length of 0 stands for
// Kafka's null.
func AppendRecord(b []byte, r *port.Record) []byte {
	b = appendBytes(appendBytes(binary.AppendVarint(b, r.Timestamp), r.Key), r.Value)
	b = binary.AppendUvarint(b, uint64(len(r.Headers)))
	for _, h := range r.Headers {
		b = appendBytes(append(binary.AppendUvarint(b, uint64(len(h.Key))+1), h.Key...), h.Value)
	}
	return b
}

// AppendRow appends a record's offset and then the record. Voters send records to edge nodes in this format.
func AppendRow(b []byte, r *port.Record) []byte {
	return AppendRecord(binary.AppendUvarint(b, uint64(r.Offset)), r)
}

// ReadRows decodes what AppendRow has written, and appends it to records. It stops at the first malformed row. The
// records share memory with b.
func ReadRows(records []port.Record, b []byte) []port.Record {
	for {
		at, n := binary.Uvarint(b)
		r, rest, ok := ReadRecord(b[max(n, 0):])
		if n <= 0 || !ok {
			return records
		}
		r.Offset = port.Offset(at)
		records = append(records, r)
		b = rest
	}
}

// RecordBytes returns an upper bound on the bytes that AppendRecord or AppendRow appends.
func RecordBytes(r *port.Record) int {
	n := 2*binary.MaxVarintLen64 + 3*binary.MaxVarintLen32 + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += 2*binary.MaxVarintLen32 + len(h.Key) + len(h.Value)
	}
	return n
}

func appendBytes(b, field []byte) []byte {
	if field == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(field))+1), field...)
}

// ReadRecord decodes one record that AppendRecord has written, and returns the remaining bytes. The record shares
// memory with b.
func ReadRecord(b []byte) (r port.Record, rest []byte, ok bool) {
	ok = true
	number := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			ok = false
			return 0
		}
		b = b[n:]
		return v
	}
	bytes := func() (field []byte) {
		if n := number(); n > uint64(len(b))+1 {
			ok = false
		} else if n > 0 {
			field, b = b[:n-1:n-1], b[n-1:]
		}
		return field
	}
	time := number()
	r.Timestamp = int64(time>>1) ^ -int64(time&1)
	r.Key = bytes()
	r.Value = bytes()
	for n := number(); n > 0 && ok; n-- {
		r.Headers = append(r.Headers, port.Header{Key: string(bytes()), Value: bytes()})
	}
	return r, b, ok
}
