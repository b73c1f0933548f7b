package keyoffsets

import (
	"os"
	"slices"

	"github.com/tidewire/tidewire/internal/diskfull"
)

// A journal brings a memtable back after a restart. Without it, each kill would leave a hole.
type journal struct {
	path string
	size int64
	// hasFailed ends the writing, because a later chunk would claim ranges whose entries are missing.
	hasFailed bool
}

const (
	journalFormat = 2
	chunkHead     = 8 // A chunk begins with the length and the checksum of its rest.
)

func (j *journal) write(changes []part) error {
	if j.hasFailed || len(changes) == 0 {
		return nil
	}
	var b []byte
	for _, p := range changes {
		b = appendChunk(b, p)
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

func appendChunk(b []byte, p part) []byte {
	start, isBackfill := len(b), int64(0)
	if p.isBackfill {
		isBackfill = 1
	}
	b = appendNumbers(append(b, make([]byte, chunkHead)...), journalFormat)
	b = appendSeriesID(appendKeyspace(b, p.keyspace), p.seriesID)
	b = appendNumbers(b, isBackfill, p.oldest, p.newest, int64(len(p.ranges)))
	for _, r := range p.ranges {
		b = appendRange(b, r)
	}
	b = appendNumbers(b, int64(len(p.entries)))
	for _, e := range p.entries {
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
		r := readerOf(chunk)
		if checksum(chunk) != order.Uint32(b[4:]) || r.Uvarint() != journalFormat {
			break
		}
		p := part{partKey: partKey{Series{r.keyspace(), r.seriesID()}, r.Uvarint() == 1}}
		p.oldest, p.newest = int64(r.Uvarint()), int64(r.Uvarint())
		for range r.Count(1) {
			p.ranges = append(p.ranges, r.offsets())
		}
		for entry := range slices.Chunk(r.items(entryBytes), entryBytes) {
			p.entries = append(p.entries, entryAt(entry))
		}
		if r.Failed() || len(p.ranges) == 0 {
			break
		}
		m.add(p)
		b = b[chunkHead+len(chunk):]
	}
	return m
}
