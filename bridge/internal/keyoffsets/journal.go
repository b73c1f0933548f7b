package keyoffsets

import (
	"encoding/binary"
	"os"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
)

// A journal brings a memtable back after a restart. Without it, each restart would leave a small file or a hole.
type journal struct {
	path string
	size int64
	// hasFailed ends the writing, because a later chunk would claim ranges whose entries are missing.
	hasFailed bool
}

const (
	journalFormat = 1
	chunkHead     = 8 // A chunk begins with the length and the checksum of its rest.
)

func (j *journal) write(changes []additions, oldest int64) error {
	if j.hasFailed || len(changes) == 0 {
		return nil
	}
	var b []byte
	for _, a := range changes {
		b = appendChunk(b, a, oldest)
	}
	err := appendToFile(j.path, j.size, b)
	j.size, j.hasFailed = j.size+int64(len(b)), err != nil
	return err
}

// appendToFile writes at an offset instead of at the end, so a file that somebody has deleted begins with a damaged
// chunk.
func appendToFile(path string, at int64, b []byte) error {
	if err := diskfull.Check(path); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt(b, at)
	return err
}

func appendChunk(b []byte, a additions, oldest int64) []byte {
	start := len(b)
	b = append(b, make([]byte, chunkHead)...)
	for _, n := range []uint64{journalFormat, a.marker, uint64(oldest)} {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.AppendUvarint(appendSource(b, a.source), uint64(len(a.ranges)))
	for _, r := range a.ranges {
		b = order.AppendUint64(order.AppendUint64(b, uint64(r.From)), uint64(r.To))
	}
	b = binary.AppendUvarint(b, uint64(len(a.entries)))
	for _, e := range a.entries {
		b = appendEntry(b, e)
	}
	order.PutUint32(b[start:], uint32(len(b)-start-chunkHead))
	order.PutUint32(b[start+4:], checksum(b[start+chunkHead:]))
	return b
}

// parseJournal returns the memtable of a journal's chunks, up to the first that is damaged.
func parseJournal(b []byte) *memtable {
	m := newMemtable()
	for len(b) >= chunkHead && int64(order.Uint32(b)) <= int64(len(b)-chunkHead) {
		chunk := b[chunkHead:][:order.Uint32(b)]
		r := reader{rest: chunk}
		if checksum(chunk) != order.Uint32(b[4:]) || r.number() != journalFormat {
			break
		}
		marker, oldest := r.number(), int64(r.number())
		a := additions{marker: marker, source: r.source()}
		for ends := range slices.Chunk(r.items(16), 16) {
			a.ranges = append(a.ranges, Range{port.Offset(order.Uint64(ends)), port.Offset(order.Uint64(ends[8:]))})
		}
		for entry := range slices.Chunk(r.items(entryBytes), entryBytes) {
			a.entries = append(a.entries, entryAt(entry))
		}
		if r.hasFailed {
			break
		}
		m.add(a, oldest)
		b = b[chunkHead+len(chunk):]
	}
	return m
}
