package recordbatch

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// Sizes adds up the batches in the answer to a fetch at offset from. It reads only their headers, so it also counts
// the batch in which the answer ends, and checks nothing. The offsets include those that compaction has left out.
func Sizes(raw []byte, from bridge.Offset) (sizes port.BatchSizes) {
	first, end := float64(from), float64(from)
	for len(raw) > magicAt {
		size, isLegacy := batchSize(raw), raw[magicAt] < currentMagic
		if size < minLegacyBytes || !isLegacy && len(raw) < baseTimeAt {
			break
		}
		offset := float64(binary.BigEndian.Uint64(raw))
		first = min(first, offset)
		if !isLegacy {
			offset += float64(binary.BigEndian.Uint32(raw[lastDeltaAt:]))
		}
		end = max(end, offset+1)
		sizes.Bytes += float64(size)
		// A transaction's marker would halve the average size of the batches that readers want.
		if isLegacy || binary.BigEndian.Uint16(raw[attributesAt:])&attrControl == 0 {
			sizes.Batches++
		}
		raw = raw[min(size, len(raw)):]
	}
	sizes.Offsets = end - first
	return sizes
}
