package replica

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// BytesOf returns about how much memory records take.
func BytesOf(records []port.Record) int {
	n := 0
	for _, r := range records {
		n += len(r.Key) + len(r.Value) + 64
		for _, h := range r.Headers {
			n += len(h.Key) + len(h.Value)
		}
	}
	return n
}

// Search returns where the record at an offset is, or would be.
func Search(records []port.Record, at port.Offset) (int, bool) {
	return slices.BinarySearchFunc(records, at, func(r port.Record, at port.Offset) int { return cmp.Compare(r.Offset, at) })
}
