package keyindex

import (
	"bytes"
	"cmp"
	"slices"
)

// maxUncachedSearch is up to how many keys and marks a search is so cheap that it leaves no list.
const maxUncachedSearch = 4096

// A Search answers a ChangeQuery by visiting all keys with its prefix. It does so in steps, between which the
// index may change. Step must be called until it returns true, and then End.
type Search struct {
	index   *Index
	query   ChangeQuery
	list    *changeList        // gets the changes between the steps
	found   []partitionChanges // what the steps have found, in no order
	before  []byte             // the keys from here on were visited; nil: there are no later keys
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

// entriesPerPartition returns how many entries a list keeps of each of so many partitions.
func (x *Index) entriesPerPartition(partitions int) int {
	entries := min(max(x.keys.Len()/keysPerEntry, minEntries), maxEntries)
	return max(entries/partitions, minPartitionEntries)
}

// AfterPrefix returns the first possible key after all with a prefix, or nil if there is none.
func AfterPrefix(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b < 0xff {
			return append(slices.Clone(prefix[:i]), b+1)
		}
	}
	return nil
}

// Step visits at most n keys, and reports whether all were visited.
func (s *Search) Step(n int) (done bool) {
	x := s.index
	done = true
	// It goes backward, because higher keys are often newer: then few have to be copied.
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

// End returns the answer as of now, by partition. If many keys have changed during the search, a partition
// may have fewer than the query's Most although there are more.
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
		p.entries = slices.Clone(p.entries) // without the room that the search needed
	}
	x.changeLists = append(x.changeLists, l)
	x.listBytes += l.bytes()
	x.evictChangeLists()
	return answer
}

// merge adds to the list what the steps have found in a partition, as far as it is still true.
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
	p.entries = slices.Compact(p.entries) // a step may have found a change that the list had got
}
