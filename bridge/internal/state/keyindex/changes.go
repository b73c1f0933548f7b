package keyindex

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file answers queries for the most recently changed keys. The index is sorted by key, and a second sort order
// over all keys would double its memory. So such a query is answered by a Search, which scans all keys with a prefix.
// The result of a long search is cached as a changeList, which every later update keeps current, and which answers the
// following queries. Change lists exist only while they are queried, and are not saved.

const (
	// A change list has one entry for every keysPerChangeListEntry keys of the index, but between minChangeListEntries
	// and maxChangeListEntries. Because it grows with the index, a reader that pages through all keys needs only a
	// limited number of searches.
	keysPerChangeListEntry = 512
	minChangeListEntries   = 4096
	maxChangeListEntries   = 32768
	// minPartitionEntries is the least capacity of a change list for each partition, however many partitions there are.
	minPartitionEntries = 16

	// maxChangeLists limits the number of change lists, because every update compares its key with the prefix of each
	// list.
	maxChangeLists = 16
	// All change lists together may take baseListBytes, plus one byte for every treeBytesPerListByte bytes of the key
	// tree.
	baseListBytes        = 1 << 20
	treeBytesPerListByte = 32
	changeBytes          = 32 // This is the size of a Change in memory.
)

// A ChangeQuery selects the most recently changed keys with a prefix: in each partition, those whose records have the
// highest offsets.
type ChangeQuery struct {
	Prefix []byte
	// Before is indexed by partition. Only records with a lower offset are selected.
	Before []port.Offset
	Limit  int // Limit is the most keys to return for each partition. It must be at least 1.
}

// A Change is a key with the offset of its current record.
type Change struct {
	Key    string
	Offset port.Offset

	// replaced means that the key has changed again since. The entry is only flagged, because removing it at once would
	// move all later entries.
	replaced bool
}

// Changes is the result of a ChangeQuery for one partition.
type Changes struct {
	Newest []Change // Newest is sorted by descending offset.
	More   bool     // More means that there may be older keys.
}

// A changeList caches the most recently changed keys with a prefix, sorted by offset.
type changeList struct {
	prefix          []byte
	partitions      []partitionChanges // partitions is indexed by partition number.
	capacity        int                // A partition is trimmed to capacity entries whenever it has reached twice as many.
	changesSinceUse int                // changesSinceUse counts the index's updates since a query last used the list.
	searching       bool               // searching means that a Search is still filling the list.
}

// partitionChanges is one partition of a changeList. It has every key with the list's prefix whose current record has
// an offset in [low, high).
type partitionChanges struct {
	low, high port.Offset
	entries   []Change // entries is sorted by ascending offset.
	keyBytes  int
}

// Newest answers a query from the cached change lists, with one result for each partition. It returns nil if no list
// can answer it, and the caller must then run a Search. If the lists are too short for q.Limit, a result may have fewer
// keys although more exist.
func (x *Index) Newest(q ChangeQuery) []Changes {
	for i, l := range slices.Backward(x.changeLists) {
		if l.searching || !bytes.HasPrefix(q.Prefix, l.prefix) || len(q.Before) > len(l.partitions) {
			continue
		}
		if found := l.newest(q, min(q.Limit, l.capacity/2)); found != nil {
			l.changesSinceUse = 0
			x.changeLists = append(slices.Delete(x.changeLists, i, i+1), l)
			return found
		}
	}
	return nil
}

// newest answers a query from this list. It returns nil if in any partition the list has fewer than enough matching
// keys while older ones may exist, or does not reach up to q.Before.
func (l *changeList) newest(q ChangeQuery, enough int) []Changes {
	all := make([]Changes, len(q.Before))
	for i, before := range q.Before {
		p := &l.partitions[i]
		if before > p.high {
			return nil
		}
		all[i] = p.newest(q.Prefix, before, q.Limit)
		if all[i].More && len(all[i].Newest) < enough {
			return nil
		}
	}
	return all
}

func (p *partitionChanges) newest(prefix []byte, before port.Offset, limit int) (found Changes) {
	end, _ := p.find(before)
	for _, c := range slices.Backward(p.entries[:end]) {
		if c.replaced || len(c.Key) < len(prefix) || c.Key[:len(prefix)] != string(prefix) {
			continue
		}
		if len(found.Newest) == limit {
			found.More = true
			return found
		}
		found.Newest = append(found.Newest, c)
	}
	found.More = p.low > 0 && before > 0
	return found
}

func (p *partitionChanges) find(at port.Offset) (int, bool) {
	return slices.BinarySearchFunc(p.entries, at, func(c Change, at port.Offset) int { return cmp.Compare(c.Offset, at) })
}

func (p *partitionChanges) covers(at port.Offset) bool { return p.low <= at && at < p.high }

// add inserts a key at its offset. That is normally the end, unless an older record has just become the winner among
// the key's conflicting records.
func (p *partitionChanges) add(key []byte, at port.Offset) {
	i, had := p.find(at)
	if had {
		p.entries[i].replaced = false
		return
	}
	p.entries = slices.Insert(p.entries, i, Change{Key: string(key), Offset: at})
	p.keyBytes += len(key)
}

// trim removes the replaced entries, and then all but the newest size entries. Replaced entries go first so that a few
// keys that change constantly do not push out the others.
func (p *partitionChanges) trim(size int) {
	p.entries = slices.DeleteFunc(p.entries, func(c Change) bool { return c.replaced })
	if over := len(p.entries) - size; over > 0 {
		p.entries = slices.Delete(p.entries, 0, over)
		p.low = p.entries[0].Offset
	}
	p.keyBytes = 0
	for _, c := range p.entries {
		p.keyBytes += len(c.Key)
	}
}

// A location is the partition and offset of the record that readers get for a key.
type location struct {
	partition int32
	offset    port.Offset
}

// noLocation is the location of a key that is absent or deleted.
var noLocation = location{partition: -1}

func (rs rows) location() location {
	for i := range rs {
		if rs[i].isVisible() {
			return location{rs[i].Partition, rs[i].Offset}
		}
	}
	return noLocation
}

// partitionCovering returns the list's entries for the location's partition, or nil if the location is outside the
// offsets that the list covers.
func (l *changeList) partitionCovering(at location) *partitionChanges {
	if at == noLocation || int(at.partition) >= len(l.partitions) || !l.partitions[at.partition].covers(at.offset) {
		return nil
	}
	return &l.partitions[at.partition]
}

// updateChangeLists updates all change lists after the current record of a key has moved from one location to another.
func (x *Index) updateChangeLists(key []byte, from, to location) {
	if from == to {
		return
	}
	for _, l := range x.changeLists {
		l.changesSinceUse++
		if !bytes.HasPrefix(key, l.prefix) {
			continue
		}
		if p := l.partitionCovering(from); p != nil {
			if i, had := p.find(from.offset); had {
				p.entries[i].replaced = true
			}
		}
		if p := l.partitionCovering(to); p != nil {
			x.listBytes -= p.bytes()
			p.add(key, to.offset)
			if len(p.entries) >= 2*l.capacity {
				p.trim(l.capacity)
			}
			x.listBytes += p.bytes()
		}
	}
	x.evictChangeLists()
}

// evictChangeLists removes each list whose upkeep since its last use has cost more than a new search would. While the
// lists exceed their limits in number or memory, it also removes the least recently used.
func (x *Index) evictChangeLists() {
	for i := 0; i < len(x.changeLists); {
		l := x.changeLists[i]
		tooMany := len(x.changeLists) > maxChangeLists || x.listBytes > baseListBytes+x.keys.Bytes()/treeBytesPerListByte
		if !l.searching && (tooMany || l.changesSinceUse > 2*x.keys.Len()) {
			x.removeChangeList(l)
		} else {
			i++
		}
	}
}

// ClearChangeLists removes the cached change lists to free their memory. The next query needs a Search again.
func (x *Index) ClearChangeLists() {
	for _, l := range slices.Clone(x.changeLists) {
		if !l.searching {
			x.removeChangeList(l)
		}
	}
}

func (x *Index) removeChangeList(l *changeList) {
	x.listBytes -= l.bytes()
	x.changeLists = slices.DeleteFunc(x.changeLists, func(other *changeList) bool { return other == l })
}

func (p *partitionChanges) bytes() int64 { return int64(cap(p.entries)*changeBytes + p.keyBytes) }

func (l *changeList) bytes() (n int64) {
	for i := range l.partitions {
		n += l.partitions[i].bytes()
	}
	return n
}
