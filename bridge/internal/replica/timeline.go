package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// markStep is the precision of a timeline, in milliseconds.
	markStep = 10_000
	// maxMarks limits the marks of a timeline. The older they are, the further apart.
	maxMarks = 24
)

// A timeline says how old the records of a partition are, also after Kafka has deleted them. It has
// what this node has seen since it started the ledger, or got it from a snapshot. It is no part of the
// ledger, because it depends on this node's clock, and snapshots have no room for it.
type timeline struct {
	first port.Offset // the node has seen every record from here on
	began int64       // when it began to, in unix milliseconds
	// newest is the highest time of these records: a record's timestamp, or its arrival if that is
	// earlier. A record that is backdated does not lower it.
	newest int64
	marks  []mark // both fields rise
}

// A mark says that no record from the timeline's first up to next is newer than at, in unix milliseconds.
type mark struct {
	next port.Offset
	at   int64
}

// newTimeline returns the timeline of a ledger whose next offset is first.
func newTimeline(first port.Offset, now time.Time) timeline {
	began := now.UnixMilli()
	return timeline{first: first, began: began, marks: []mark{{first, began}}}
}

// add notes records that the ledger has read, up to next.
func (l *timeline) add(records []port.Record, next port.Offset, now time.Time) {
	if len(records) == 0 {
		return
	}
	arrived := now.UnixMilli()
	for i := range records {
		at := records[i].Timestamp
		if at <= 0 { // it has no timestamp
			at = arrived
		}
		l.newest = max(l.newest, min(at, arrived))
	}
	m := mark{next, (l.newest + markStep - 1) / markStep * markStep}
	for len(l.marks) > 0 && l.marks[len(l.marks)-1].at >= m.at {
		l.marks = l.marks[:len(l.marks)-1]
	}
	l.marks = append(l.marks, m)
	if len(l.marks) > maxMarks {
		l.thin()
	}
}

// thin removes the mark that is the newest one for the shortest time, compared with its age. So the
// mark before a long silence stays.
func (l *timeline) thin() {
	last := len(l.marks) - 1
	worth := func(i int) float64 {
		return float64(l.marks[i+1].at-l.marks[i].at) / float64(l.marks[last].at-l.marks[i].at)
	}
	least := 0
	for i := range last {
		if worth(i) < worth(least) {
			least = i
		}
	}
	l.marks = slices.Delete(l.marks, least, least+1)
}

// before returns the end of the records that are known to be older than t, or 0.
func (l *timeline) before(t time.Time) port.Offset {
	for _, m := range slices.Backward(l.marks) {
		if m.at < t.UnixMilli() {
			return m.next
		}
	}
	return 0
}

// OlderThan returns an offset before which no record was both stamped and written at t or later. If sure
// is false, that rests on the timestamps of later records than those that the node has not seen, and a
// producer may have backdated them.
func (p *Partition) OlderThan(t time.Time) (end port.Offset, sure bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	end = p.timeline.before(t)
	return end, end == 0 || p.timeline.first == 0 || p.timeline.began < t.UnixMilli()
}

// WatchedSince returns the time from which this node has seen every record that the ledger has read.
func (p *Partition) WatchedSince() time.Time {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return time.UnixMilli(p.timeline.began)
}

// LacksKey reports whether the cache shows that the ledger has read no record with a key from an offset
// on. It trusts only records that came through the ledger: those with which the cache was filled had
// been open to compaction. For an empty key it says false.
func (p *Partition) LacksKey(key []byte, from port.Offset) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	isPlain := !p.rekeys() && p.decoder.Format.Convert == nil
	cacheCoversOffset := !p.fill.active && p.ledger.Started() && from >= p.timeline.first
	if len(key) == 0 || !isPlain || !cacheCoversOffset {
		return false
	}
	before := p.ledger.Before(from)
	if newest := p.Log.NewestKey(key, 1); len(newest) > 0 && newest[0].Pos.After(before) {
		return false
	}
	// The bounds are read last, because records may leave the cache at any moment.
	bounds := p.Log.Bounds()
	return !bounds.Base.After(before) && !p.ledger.Head().After(bounds.Head)
}
