package ledger

import (
	"cmp"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Translation converts the offsets of a ledger into those that it has after a move. Each result is a lower
// bound: whoever has all records before an offset, and continues at its translation, misses none.
type Translation struct {
	// First and Next are those of the MoveOp. No result is outside [First, Next].
	First, Next port.Offset
	steps       []step // sorted by from, which is unique
	skips       bool   // skips means that no reader is owed a record from before First.
}

// A step translates from and the length offsets after it one to one. Later offsets, up to the next step, get the
// last of these results.
type step struct{ from, to, length port.Offset }

// Seek returns the translation with which a ledger continues at another offset of the same log. After a seek
// forwards, all readers continue at that offset. After one backwards, those that are even further back stay there.
func (l *Ledger) Seek(to port.Offset) Translation {
	if to > l.Next() {
		return Translation{First: to, Next: to, skips: true}
	}
	return Translation{First: min(l.lowest(), to), Next: to, steps: []step{{0, 0, to}}}
}

// lowest returns the lowest offset that has a position. It is below First if the topic was created again.
func (l *Ledger) lowest() port.Offset {
	return slices.MinFunc(l.epochs, func(a, b EpochRange) int { return cmp.Compare(a.First, b.First) }).First
}

// A Match says where a mirror has the record of a Sample.
type Match struct {
	Sample
	InMirror port.Offset
}

// A Bound says that a mirror has no record from Offset on before InMirror. A consumer group's offset that
// MirrorMaker has translated is one.
type Bound struct{ Offset, InMirror port.Offset }

// Mirror returns the translation into a mirror whose log is [earliest, latest). Matches are sorted by
// offset. Bounds count only after the last match, because a match is exact.
//
// A mirror has the records in the same order. It lacks transaction markers and what compaction had removed, and
// has some records twice if MirrorMaker was restarted. So if it has at least as many offsets between two matches as
// the ledger has read records, then the nth of these records is at least n offsets after the first match.
// The caller leaves out matches and bounds that may follow records of other producers.
func (l *Ledger) Mirror(matches []Match, bounds []Bound, earliest, latest port.Offset) Translation {
	t := Translation{First: earliest, Next: max(earliest, latest)}
	for i, m := range matches {
		// The matched record itself is delivered again, so that the time index has an entry for the next failover.
		t.add(step{m.Offset, m.InMirror, 0})
		if i+1 == len(matches) {
			break
		}
		next := matches[i+1]
		records := port.Offset(next.Records - m.Records)
		withoutRecord := next.Offset - m.Offset - records
		if m.IsContiguous && withoutRecord >= 0 && next.InMirror-m.InMirror >= records {
			// It is unknown where the offsets without a record are, so they all count as the first ones.
			t.add(step{m.Offset + withoutRecord, m.InMirror, records})
		}
	}
	for _, b := range slices.SortedFunc(slices.Values(bounds), func(a, b Bound) int { return cmp.Compare(a.Offset, b.Offset) }) {
		isAfterMatches := len(matches) == 0 || b.Offset > matches[len(matches)-1].Offset
		if isAfterMatches && b.Offset <= l.Next() && b.InMirror > t.Of(b.Offset) {
			t.add(step{b.Offset, b.InMirror, 0})
		}
	}
	t.First, t.Next = t.Of(l.lowest()), t.Of(l.Next())
	return t
}

// add appends a step, which replaces those that do not begin before it.
func (t *Translation) add(s step) {
	before := sort.Search(len(t.steps), func(i int) bool { return t.steps[i].from >= s.from })
	t.steps = append(t.steps[:before], s)
}

// Of returns the translation of an offset.
func (t Translation) Of(o port.Offset) port.Offset {
	after := sort.Search(len(t.steps), func(i int) bool { return t.steps[i].from > o })
	if after == 0 {
		return t.First
	}
	s := t.steps[after-1]
	return max(t.First, min(s.to+min(o-s.from, s.length), t.Next))
}

// appendSegments appends the translation of a segment, which is split wherever a step begins.
func (t Translation) appendSegments(out []Segment, s Segment) []Segment {
	end := s.To + s.Len
	starts := []port.Offset{s.To}
	for _, step := range t.steps {
		if step.from > s.To && step.from <= end {
			starts = append(starts, step.from)
		}
	}
	for i, start := range starts {
		last := end
		if i+1 < len(starts) {
			last = starts[i+1] - 1
		}
		// Within one step the result stays at First, then rises one to one, and then stays the same.
		from := start + port.Offset(sort.Search(int(last-start), func(n int) bool { return t.Of(start+port.Offset(n)+1) > t.Of(start) }))
		if from > start {
			out = appendSegment(out, Segment{From: s.positionOf(start), To: t.Of(start)})
		}
		out = appendSegment(out, Segment{From: s.positionOf(from), To: t.Of(from), Len: t.Of(last) - t.Of(from)})
	}
	return out
}

// positionOf returns the position that corresponds to one of the segment's offsets.
func (s Segment) positionOf(o port.Offset) port.Position {
	return port.Position{Epoch: s.From.Epoch, Seqno: s.From.Seqno + port.Seqno(o-s.To)}
}

// appendSegment appends a segment, unless the one before it gives the same results.
func appendSegment(out []Segment, s Segment) []Segment {
	if len(out) == 0 {
		return append(out, s)
	}
	last := &out[len(out)-1]
	if last.From.Epoch != s.From.Epoch {
		return append(out, s)
	}
	distance := port.Offset(s.From.Seqno - last.From.Seqno)
	switch {
	case s.Len == 0 && distance >= last.Len && s.To == last.To+last.Len:
	case s.To == last.To+distance && distance <= last.Len+1:
		last.Len = distance + s.Len
	default:
		out = append(out, s)
	}
	return out
}
