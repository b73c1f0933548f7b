package recordbatch

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge"
)

// SkipUncommitted reads the batch headers in raw, the answer to a read_uncommitted fetch at offset from. It
// returns the offset after the leading batches that commit nothing: transactional records and abort markers.
//
// committed reports that the next batch is a commit marker or has records outside a transaction. A batch that
// cannot be read counts as committed, because it may be.
func SkipUncommitted(raw []byte, from bridge.Offset) (next bridge.Offset, committed bool) {
	next = from
	for len(raw) > magicAt {
		size := batchSize(raw)
		if raw[magicAt] != currentMagic || size < batchHeader {
			return next, true
		}
		if size > len(raw) { // The broker has cut the answer within this batch.
			break
		}
		batch := raw[:size]
		raw = raw[size:]
		base := bridge.Offset(binary.BigEndian.Uint64(batch))
		end := base + bridge.Offset(binary.BigEndian.Uint32(batch[lastDeltaAt:])) + 1
		if end <= next {
			continue
		}
		if !commitsNothing(batch) {
			return next, true
		}
		next = end
	}
	return next, false
}

// commitsNothing reports whether a complete batch is intact, and has transactional records or an abort marker.
func commitsNothing(batch []byte) bool {
	if binary.BigEndian.Uint32(batch[crcAt:]) != crc32.Checksum(batch[attributesAt:], castagnoli) {
		return false
	}
	attrs := binary.BigEndian.Uint16(batch[attributesAt:])
	if attrs&attrControl == 0 {
		return attrs&attrTransactional != 0
	}
	kind, err := controlType(batch)
	return err == nil && kind == controlAbort
}
