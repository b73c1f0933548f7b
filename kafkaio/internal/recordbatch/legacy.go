package recordbatch

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/tidewire/tidewire/bridge"
)

// Messages of the formats before Kafka 0.11 (magic 0 and 1). Brokers never convert what they have stored, so a
// compacted topic may have them for ever. They have no headers, no transactions and no leader epoch.
//
// Fields of a message, big-endian, and their places:
//
//	 0 offset            i64    17 attributes  i8
//	 8 length after here i32    18 timestamp   i64, only with magic 1
//	12 CRC-32 from 16    u32       key         i32 length and bytes; -1 is null
//	16 magic             i8        value       the same
//
// A compressed message is a wrapper: its value has other messages, and its offset is that of the last one.
const (
	legacyCRCAt        = 12
	legacyAttributesAt = 17
	// minLegacyBytes is the size of a message with magic 0, without key and value.
	minLegacyBytes = 26
	// noTimestamp is Kafka's timestamp for a record that has none.
	noTimestamp = -1
)

// legacyMessage is a decoded message, which may be a wrapper.
type legacyMessage struct {
	bridge.Record
	magic byte
	attrs uint16
}

// parseLegacy reads one complete message or wrapper into out. After an error, out is unchanged.
func (p *Parser) parseLegacy(b []byte, out *Parsed) error {
	m, err := decodeLegacy(b)
	if err != nil || m.Offset < out.Next {
		return err
	}
	records := []bridge.Record{m.Record}
	if m.attrs&attrCodec != 0 {
		records, err = m.unwrap()
		if err != nil {
			return err
		}
	}
	if out.Records == nil {
		out.Records = make([]bridge.Record, 0, p.announced)
	}
	out.First = min(out.First, records[0].Offset)
	for _, r := range records {
		if r.Offset >= out.Next {
			out.Records = append(out.Records, r)
		}
	}
	out.Next = m.Offset + 1
	return nil
}

// decodeLegacy decodes b, which is exactly one message of at least minLegacyBytes.
func decodeLegacy(b []byte) (m legacyMessage, err error) {
	if want, got := binary.BigEndian.Uint32(b[legacyCRCAt:]), crc32.ChecksumIEEE(b[magicAt:]); want != got {
		return m, fmt.Errorf("%w: %08x, not %08x", ErrChecksum, got, want)
	}
	m.magic, m.attrs = b[magicAt], uint16(b[legacyAttributesAt])
	m.Offset, m.Timestamp = bridge.Offset(binary.BigEndian.Uint64(b)), noTimestamp
	if m.magic >= currentMagic || m.Offset < 0 || m.Offset == math.MaxInt64 {
		return m, fmt.Errorf("%w: a message with magic %d at offset %d", ErrMalformed, m.magic, m.Offset)
	}
	rest := b[legacyAttributesAt+1:]
	if m.magic == 1 {
		m.Timestamp, rest = int64(binary.BigEndian.Uint64(rest)), rest[8:]
	}
	var hasKey, hasValue bool
	m.Key, rest, hasKey = cutLegacyField(rest)
	m.Value, rest, hasValue = cutLegacyField(rest)
	if !hasKey || !hasValue || len(rest) > 0 {
		return m, fmt.Errorf("%w: fields of the message at offset %d", ErrMalformed, m.Offset)
	}
	return m, nil
}

// cutLegacyField splits a key or value from the start of b. The field has no spare capacity, so that an append to it
// cannot overwrite the next one.
func cutLegacyField(b []byte) (field, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	n, b := int(int32(binary.BigEndian.Uint32(b))), b[4:]
	switch {
	case n == -1:
		return nil, b, true
	case n < 0 || n > len(b):
		return nil, nil, false
	}
	return b[:n:n], b[n:], true
}

// unwrap returns the records in a wrapper, with their offsets in the partition. There is at least one.
func (wrapper *legacyMessage) unwrap() ([]bridge.Record, error) {
	codec, data := wrapper.attrs&attrCodec, wrapper.Value
	if codec == codecLZ4 && wrapper.magic == 0 {
		data = withLZ4Checksum(data)
	}
	data, err := decompress(codec, data)
	if err != nil {
		return nil, err
	}
	var records []bridge.Record
	last := bridge.Offset(-1)
	for len(data) >= minLegacyBytes {
		size := batchSize(data)
		if size < minLegacyBytes || size > len(data) {
			break
		}
		m, err := decodeLegacy(data[:size])
		if err != nil {
			return nil, err
		}
		if m.attrs&attrCodec != 0 || m.Offset <= last {
			return nil, fmt.Errorf("%w: an inner message with attributes %#x at offset %d after %d", ErrMalformed, m.attrs, m.Offset, last)
		}
		if wrapper.magic == 1 && wrapper.attrs&attrLogAppendTime != 0 {
			m.Timestamp = wrapper.Timestamp
		}
		records, last, data = append(records, m.Record), m.Offset, data[size:]
	}
	if len(data) > 0 || last < 0 || last > wrapper.Offset {
		return nil, fmt.Errorf("%w: a wrapper at offset %d has messages up to %d, and %d more bytes", ErrMalformed, wrapper.Offset, last, len(data))
	}
	// With magic 1 the inner offsets are relative. After compaction they have gaps and may not start at 0, so only the
	// last one tells their base.
	if wrapper.magic == 1 {
		for i := range records {
			records[i].Offset += wrapper.Offset - last
		}
	}
	return records, nil
}

// withLZ4Checksum returns a copy of an LZ4 frame with the right checksum of its descriptor. With magic 0, Kafka
// computes it over the frame's magic number too (KIP-57), and some other clients do not. The message's CRC covers
// these bytes anyway.
func withLZ4Checksum(frame []byte) []byte {
	const descriptorAt, hasContentSize = 4, 0x08
	checksumAt := descriptorAt + 2
	if len(frame) > descriptorAt && frame[descriptorAt]&hasContentSize != 0 {
		checksumAt += 8
	}
	if len(frame) <= checksumAt {
		return frame
	}
	frame = bytes.Clone(frame)
	frame[checksumAt] = byte(shortXXH32(frame[descriptorAt:checksumAt]) >> 8)
	return frame
}

// shortXXH32 is xxHash32 with the seed 0, for fewer than 16 bytes. The LZ4 library does not export its own.
func shortXXH32(b []byte) uint32 {
	const prime1, prime2, prime3, prime4, prime5 = 2654435761, 2246822519, 3266489917, 668265263, 374761393
	h := prime5 + uint32(len(b))
	for ; len(b) >= 4; b = b[4:] {
		h = bits.RotateLeft32(h+binary.LittleEndian.Uint32(b)*prime3, 17) * prime4
	}
	for _, c := range b {
		h = bits.RotateLeft32(h+uint32(c)*prime5, 11) * prime1
	}
	h = (h ^ h>>15) * prime2
	h = (h ^ h>>13) * prime3
	return h ^ h>>16
}
