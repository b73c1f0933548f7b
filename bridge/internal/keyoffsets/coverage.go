package keyoffsets

import (
	"cmp"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// A span is a range that a file covers of a series.
type span struct {
	seriesID
	Range
}

// joinSpans sorts spans in place, and returns a copy in which those that touch are one.
func joinSpans(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Or(a.compare(b.seriesID), cmp.Compare(a.From, b.From)) })
	joined := spans[:0]
	for _, s := range spans {
		if last := len(joined) - 1; last >= 0 && joined[last].seriesID == s.seriesID && s.From <= joined[last].To {
			joined[last].To = max(joined[last].To, s.To)
		} else {
			joined = append(joined, s)
		}
	}
	return slices.Clone(joined)
}

// An extent is a range that a file covers of a partition in any epoch. Its offsets have consecutive ordinals.
type extent struct {
	partition int32
	Range
	first uint64 // This is the ordinal of From.
}

func (e extent) ordinalOf(o port.Offset) uint64 { return e.first + uint64(o-e.From) }

// extents are sorted by partition and offset, and so by ordinal.
type extents []extent

func extentsOf(spans []span) extents {
	spans = slices.Clone(spans)
	for i := range spans {
		spans[i].epoch = 0
	}
	spans = joinSpans(spans)
	list, next := make(extents, len(spans)), uint64(0)
	for i, s := range spans {
		list[i] = extent{s.partition, s.Range, next}
		next += uint64(s.To - s.From)
	}
	return list
}

func (list extents) of(partition int32) extents {
	list = list[sort.Search(len(list), func(i int) bool { return list[i].partition >= partition }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].partition > partition })]
}

// at returns the extent around an offset, if the list is of one partition.
func (list extents) at(o port.Offset) (e extent, ok bool) {
	i := sort.Search(len(list), func(i int) bool { return list[i].To > o })
	if i == len(list) || o < list[i].From {
		return e, false
	}
	return list[i], true
}

// A piece is a range of a series that one table covers.
type piece struct {
	Range
	table table
}

// pieces returns what the index covers of a range, in its order and without overlaps. The caller holds mu.
func (x *Index) pieces(s Series, within Range) []piece {
	var all []piece
	for _, m := range []*memtable{x.active, x.flushing} {
		for _, a := range m.partsOf(s) {
			copied := *a
			for _, r := range a.ranges {
				all = append(all, piece{r, &copied})
			}
		}
	}
	for _, f := range x.topics[s.keyspace].allFiles() {
		for _, span := range f.spansIn(s.seriesID, within) {
			all = append(all, piece{span.Range, fileTable{f, s.partition, &x.blocks}})
		}
	}
	slices.SortStableFunc(all, func(a, b piece) int { return cmp.Compare(a.From, b.From) })
	pieces := all[:0]
	for _, p := range all {
		if p.Range = p.intersect(within); p.From < p.To {
			pieces, within.From = append(pieces, p), p.To
		}
	}
	return pieces
}

// holes returns the parts of a range that its pieces do not cover.
func holes(pieces []piece, within Range) (uncovered []Range) {
	for _, p := range pieces {
		if within.From < p.From {
			uncovered = append(uncovered, Range{within.From, p.From})
		}
		within.From = p.To
	}
	if within.From < within.To {
		uncovered = append(uncovered, within)
	}
	return uncovered
}
