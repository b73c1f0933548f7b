package keyindex

import (
	"bytes"
	"cmp"
	"slices"
)

// maxUncachedSearch is the most keys, including tombstones, that a search may visit without its result being cached as
// a change list. Such a search is cheap enough to repeat.
const maxUncachedSearch = 4096

// A Search answers a ChangeQuery by scanning all keys with the query's prefix. It works in steps, so that the caller
// can release its lock and the index may change between them. The caller must call Step until it returns true, and then
// End.
type Search struct {
	index   *Index
	query   ChangeQuery
	list    *changeList        // list collects the updates that happen between the steps.
	found   []partitionChanges // found has what the steps have found in each partition, unsorted.
	before  []byte             // The next step scans the keys below before. Nil stands for the end of the index.
	visited int
}

// Search begins a search.
func (x *Index) Search(q ChangeQuery) *Search {
	s := &Search{index: x, query: q, before: AfterPrefix(q.Prefix)}
	for _, before := range q.Before {
		s.found = append(s.found, partitionChanges{high: before})
	}
	s.list = &changeList{
		prefix:     slices.Clone(q.Prefix),
		partitions: slices.Clone(s.found),
		capacity:   max(x.entriesPerPartition(len(q.Before)), q.Limit),
		searching:  true,
	}
	x.changeLists = append(x.changeLists, s.list)
	return s
}

// entriesPerPartition returns the capacity of a change list for each partition, given the number of partitions.
func (x *Index) entriesPerPartition(partitions int) int {
	entries := min(max(x.keys.Len()/keysPerChangeListEntry, minChangeListEntries), maxChangeListEntries)
	return max(entries/partitions, minPartitionEntries)
}

// AfterPrefix returns the smallest key that is greater than all keys with a prefix, or nil if there is none.
func AfterPrefix(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b < 0xff {
			return append(slices.Clone(prefix[:i]), b+1)
		}
	}
	return nil
}

// Step scans at most n keys, and reports whether the scan is complete.
func (s *Search) Step(n int) (done bool) {
	x := s.index
	done = true
	// The scan goes backward because higher keys are often newer. Older keys are then rejected without being copied.
	x.keys.Backward(s.before, func(key, value []byte) bool {
		if !bytes.HasPrefix(key, s.query.Prefix) {
			return false
		}
		s.visit(key, x.decodeLocation(value, key))
		n--
		if n == 0 {
			s.before = append([]byte{}, key...)
			done = false
		}
		return done
	})
	return done
}

func (s *Search) visit(key []byte, at location) {
	s.visited++
	if at == noLocation || int(at.partition) >= len(s.found) {
		return
	}
	p := &s.found[at.partition]
	if !p.covers(at.offset) {
		return
	}
	p.entries = append(p.entries, Change{Key: string(key), Offset: at.offset})
	if len(p.entries) >= 2*s.list.capacity {
		slices.SortFunc(p.entries, byOffset)
		p.trim(s.list.capacity)
	}
}

func byOffset(a, b Change) int { return cmp.Compare(a.Offset, b.Offset) }

// End returns the result for each partition, including the updates during the search. If many keys have changed
// meanwhile, a result may have fewer keys than the query's Limit although more exist.
func (s *Search) End() []Changes {
	x, l := s.index, s.list
	x.removeChangeList(l)
	for i := range l.partitions {
		s.merge(int32(i))
	}
	answer := l.newest(s.query, 0)
	if s.visited <= maxUncachedSearch {
		return answer
	}
	l.capacity = x.entriesPerPartition(len(l.partitions))
	l.searching = false
	l.changesSinceUse = 0
	for i := range l.partitions {
		p := &l.partitions[i]
		p.trim(l.capacity)
		p.entries = slices.Clone(p.entries) // The clone frees the extra capacity that the search needed.
	}
	x.changeLists = append(x.changeLists, l)
	x.listBytes += l.bytes()
	x.evictChangeLists()
	return answer
}

// merge adds what the steps have found in a partition to the change list, except for keys that have changed since.
func (s *Search) merge(partition int32) {
	p, found := &s.list.partitions[partition], &s.found[partition]
	p.low = max(p.low, found.low)
	p.entries = slices.DeleteFunc(append(p.entries, found.entries...), func(c Change) bool {
		if c.replaced || c.Offset < p.low {
			return true
		}
		return s.list.changesSinceUse > 0 && s.index.rowsOf([]byte(c.Key)).location() != location{partition, c.Offset}
	})
	slices.SortFunc(p.entries, byOffset)
	p.entries = slices.Compact(p.entries) // A key may have been both scanned and collected as an update.
}
