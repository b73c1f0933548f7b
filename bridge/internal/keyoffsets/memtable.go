package keyoffsets

import (
	"slices"
)

// A memtable has the entries that are in no sorted file yet. Index.mu guards it.
type memtable struct {
	parts   []*part // They are in the order of their first addition, so that a run can be reproduced.
	byKey   map[partKey]*part
	entries int // This counts the ends of ranges too.
}

// A partKey keeps what the backfill adds apart from new records, because files are evicted by their records' age.
type partKey struct {
	Series
	isBackfill bool
}

// A part is what a memtable has of one series. A copy stays valid, because entries only grows and ranges is replaced.
type part struct {
	partKey
	ranges         []Range
	entries        []Entry
	oldest, newest int64 // These are timestamps of its records, or 0.

	inJournal  int // So many entries are in the journal.
	hasChanged bool
}

func newMemtable() *memtable { return &memtable{byKey: make(map[partKey]*part)} }

// add takes over a part whose entries are complete for its ranges.
func (m *memtable) add(more part) {
	p := m.byKey[more.partKey]
	if p == nil {
		p = &part{partKey: more.partKey}
		m.parts, m.byKey[more.partKey] = append(m.parts, p), p
	}
	m.entries -= 2 * len(p.ranges)
	for _, r := range more.ranges {
		p.ranges = withRange(p.ranges, r)
	}
	p.entries, p.hasChanged = append(p.entries, more.entries...), true
	p.oldest, p.newest = earlier(p.oldest, more.oldest), max(p.newest, more.newest)
	m.entries += 2*len(p.ranges) + len(more.entries)
}

// earlier returns the earlier of two timestamps, of which 0 means none.
func earlier(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// partsOf returns the parts of a series. A nil memtable has none.
func (m *memtable) partsOf(s Series) (parts []*part) {
	for _, isBackfill := range [...]bool{false, true} {
		if m != nil && m.byKey[partKey{s, isBackfill}] != nil {
			parts = append(parts, m.byKey[partKey{s, isBackfill}])
		}
	}
	return parts
}

// continues reports whether a range begins where the last one of its part ends.
func (m *memtable) continues(key partKey, r Range) bool {
	p := m.byKey[key]
	return p != nil && p.ranges[len(p.ranges)-1].To == r.From
}

// takeChanges returns what the journal lacks: each changed part with all its ranges and its new entries.
func (m *memtable) takeChanges() (changes []part) {
	for _, p := range m.parts {
		if p.hasChanged {
			change := *p
			change.entries = p.entries[p.inJournal:]
			changes, p.inJournal, p.hasChanged = append(changes, change), len(p.entries), false
		}
	}
	return changes
}

// collect implements table.
func (p *part) collect(hashes hashRange, c *collector) error {
	add := func(e Entry) {
		if e.hash-hashes.low <= hashes.high-hashes.low {
			c.add(e.offset)
		}
	}
	if c.wantsLast { // Entries are mostly in the order of their offsets, so the collector's range shrinks early.
		for _, e := range slices.Backward(p.entries) {
			add(e)
		}
		return nil
	}
	for _, e := range p.entries {
		add(e)
	}
	return nil
}
