package keyoffsets

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A memtable has the entries that are in no sorted file yet. Index.mu guards it.
type memtable struct {
	series  map[uint64]*additions // The key is Series.marker.
	entries int                   // This counts the ends of ranges too.
	oldest  int64                 // This is the earliest timestamp of its records, or 0 if it knows none.
}

// additions are what a memtable has of one series. A copy stays valid, because entries only grows and ranges is
// replaced.
type additions struct {
	source  port.TopicPartition
	marker  uint64
	ranges  []Range
	entries []Entry

	inJournal  int // So many entries are in the journal.
	hasChanged bool
}

func newMemtable() *memtable { return &memtable{series: make(map[uint64]*additions)} }

// add takes over additions whose entries are complete for their ranges.
func (m *memtable) add(more additions, oldest int64) {
	a := m.series[more.marker]
	if a == nil {
		a = &additions{source: more.source, marker: more.marker}
		m.series[more.marker] = a
	}
	m.entries -= 2 * len(a.ranges)
	for _, r := range more.ranges {
		a.ranges = withRange(a.ranges, r)
	}
	a.entries, a.hasChanged = append(a.entries, more.entries...), true
	m.entries += 2*len(a.ranges) + len(more.entries)
	m.oldest = earlier(m.oldest, oldest)
}

// earlier returns the earlier of two timestamps, of which 0 means none.
func earlier(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

func (m *memtable) covers(marker uint64, r Range) bool {
	a := m.series[marker]
	return a != nil && slices.ContainsFunc(a.ranges, func(has Range) bool { return has.From <= r.From && r.To <= has.To })
}

// takeChanges returns what the journal lacks: each changed series with all its ranges and its new entries.
func (m *memtable) takeChanges() (changes []additions) {
	for _, a := range m.series {
		if a.hasChanged {
			changes = append(changes, additions{source: a.source, marker: a.marker, ranges: a.ranges, entries: a.entries[a.inJournal:]})
			a.inJournal, a.hasChanged = len(a.entries), false
		}
	}
	return changes
}

// sorted returns the entries of a file, and the end of what it covers of each partition in Kafka.
func (m *memtable) sorted() (entries []Entry, ends map[port.TopicPartition]port.Offset) {
	entries, ends = make([]Entry, 0, m.entries), make(map[port.TopicPartition]port.Offset)
	for _, a := range m.series {
		entries = append(entries, a.entries...)
		for _, r := range a.ranges {
			entries = append(entries, Entry{a.marker, r.From}, Entry{a.marker, r.To})
			ends[a.source] = max(ends[a.source], r.To)
		}
	}
	return sortEntries(entries), ends
}

// sortEntries returns a sorted copy. It first distributes the entries by the top bits of their hashes, because one
// comparison sort of them all would take a core from live records for several times as long.
func sortEntries(entries []Entry) []Entry {
	const bits = 16
	next := make([]int, 1<<bits+1)
	for _, e := range entries {
		next[e.hash>>(64-bits)+1]++
	}
	for i := range 1 << bits {
		next[i+1] += next[i]
	}
	sorted := make([]Entry, len(entries))
	for _, e := range entries {
		bucket := e.hash >> (64 - bits)
		sorted[next[bucket]] = e
		next[bucket]++
	}
	start := 0
	for _, end := range next {
		slices.SortFunc(sorted[start:end], func(a, b Entry) int {
			return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.offset, b.offset))
		})
		start = end
	}
	return sorted
}

// coverage implements table.
func (a additions) coverage(uint64, []byte) ([]Range, error) { return a.ranges, nil }

// find implements table.
func (a additions) find(q hashQuery, _ []byte) (offsets []port.Offset, isDense bool, err error) {
	for _, e := range a.entries {
		if q.matches(e.hash) {
			if offsets = append(offsets, e.offset); len(offsets) > denseEntries {
				return nil, true, nil
			}
		}
	}
	return offsets, false, nil
}

// newest implements table.
func (a additions) newest(hash uint64, within Range, _ []byte) (offsets []port.Offset, from port.Offset, err error) {
	for _, e := range slices.Backward(a.entries) { // Only the backfill adds entries out of order.
		if e.hash != hash || !within.contains(e.offset) {
			continue
		}
		offsets = append(offsets, e.offset)
		if len(offsets) == 2*denseEntries {
			slices.Sort(offsets)
			offsets = slices.Delete(offsets, 0, denseEntries)
			within.From = offsets[0]
		}
	}
	return offsets, within.From, nil
}
