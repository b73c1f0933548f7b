package keyindex

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// The index is in the order of keys, and a second order for all keys would double its memory. So the keys
// that changed last are found by a Search, which visits all keys of a prefix. A long search leaves a
// changeList behind, which every change keeps right from then on, and which answers the next queries.
// An index that nobody asks has no lists. They are not saved.

const (
	// A list has an entry for every keysPerEntry keys of the index, within these limits. So a reader that
	// pages through all keys needs a search only now and then, however many there are.
	keysPerEntry = 512
	minEntries   = 4096
	maxEntries   = 32768
	// minPartitionEntries is how many entries a list has of each partition, if there are very many partitions.
	minPartitionEntries = 16

	// maxLists limits what a change costs: its key is compared with the prefix of each list.
	maxLists = 16
	// All lists together may take baseListBytes, and one byte for every treeBytesPerByte of the keys.
	baseListBytes    = 1 << 20
	treeBytesPerByte = 32
	entryBytes       = 32 // the size of a Change
)

// A ChangeQuery selects the keys with a prefix whose records have the highest offsets.
type ChangeQuery struct {
	Prefix []byte
	// Before has for each partition the offset that the records must be below.
	Before []port.Offset
	Limit  int // keys of each partition; at least 1
}

// A Change is a key with the offset of the record that readers get.
type Change struct {
	Key    string
	Offset port.Offset

	replaced bool // the key has changed again. To remove the entry at once would move all later ones
}

// Changes are what a ChangeQuery finds in one partition.
type Changes struct {
	Newest []Change // the highest offset first
	More   bool     // there may be older ones
}

// A changeList has keys with a prefix in the order of their offsets.
type changeList struct {
	prefix          []byte
	partitions      []partitionChanges // by partition
	capacity        int                // how many entries a part keeps when it is cut, which it is at twice as many
	changesSinceUse int                // changes since a query has last used it
	searching       bool               // a Search is still filling it
}

// A partitionChanges has every key whose record is in [low, high) of one partition.
type partitionChanges struct {
	low, high port.Offset
	entries   []Change // the lowest offset first
	keyBytes  int
}

// Newest answers a query from the lists, by partition. It returns nil if that needs a Search. A partition
// may have fewer than q.Most keys although there are more, if the lists have no room for so many.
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

// newest returns nil unless the list has at least enough keys in each partition, or all that there are.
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

// add adds a key. It goes to the end, unless an old record has just won against its rivals.
func (p *partitionChanges) add(key []byte, at port.Offset) {
	i, had := p.find(at)
	if had {
		p.entries[i].replaced = false
		return
	}
	p.entries = slices.Insert(p.entries, i, Change{Key: string(key), Offset: at})
	p.keyBytes += len(key)
}

// trim removes the replaced entries, and then all but the newest size. So a few keys that change all the time
// do not push the others out.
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

// A location is where the record is that readers get of a key.
type location struct {
	partition int32
	offset    port.Offset
}

// noLocation is the place of a key that readers do not get.
var noLocation = location{partition: -1}

func (rs rows) location() location {
	for i := range rs {
		if rs[i].isVisible() {
			return location{rs[i].Partition, rs[i].Offset}
		}
	}
	return noLocation
}

// partitionCovering returns the part that covers a place, or nil.
func (l *changeList) partitionCovering(at location) *partitionChanges {
	if at == noLocation || int(at.partition) >= len(l.partitions) || !l.partitions[at.partition].covers(at.offset) {
		return nil
	}
	return &l.partitions[at.partition]
}

// updateChangeLists tells the lists that a key has moved from one place to another.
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

// evictChangeLists removes the lists that have cost more since their last use than a new search would, and the least
// recently used while there are too many.
func (x *Index) evictChangeLists() {
	for i := 0; i < len(x.changeLists); {
		l := x.changeLists[i]
		tooMany := len(x.changeLists) > maxLists || x.listBytes > baseListBytes+x.keys.Bytes()/treeBytesPerByte
		if !l.searching && (tooMany || l.changesSinceUse > 2*x.keys.Len()) {
			x.removeChangeList(l)
		} else {
			i++
		}
	}
}

// ClearChangeLists frees the memory of the lists. The next query needs a Search again.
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

func (p *partitionChanges) bytes() int64 { return int64(cap(p.entries)*entryBytes + p.keyBytes) }

func (l *changeList) bytes() (n int64) {
	for i := range l.partitions {
		n += l.partitions[i].bytes()
	}
	return n
}
