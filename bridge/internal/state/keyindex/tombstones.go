package keyindex

import (
	"cmp"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file lists the tombstones of a mapping for readers that get its other records from Kafka.

// A Tombstone says that a key was deleted at an offset.
type Tombstone struct {
	Key    []byte
	Offset port.Offset
	Time   int64
	// IsCrossPartition means that the deleted value is in another partition, so a reader may get that after the tombstone.
	IsCrossPartition bool
}

// A TombstoneList has the tombstones of a View in the order of their offsets. It is immutable.
type TombstoneList struct {
	byPartition map[int32][]Tombstone
	progress    []Progress
}

// ListTombstones returns the tombstones whose rows are wanted, or nil if the view has more than maxKeys keys. It leaves
// out those that have lost against a value in another partition.
func (m *View) ListTombstones(maxKeys int, isWanted func(Row) bool) *TombstoneList {
	list := &TombstoneList{byPartition: make(map[int32][]Tombstone), progress: m.progress}
	var rs rows
	for key, value := range m.keys.All {
		if maxKeys == 0 {
			return nil
		}
		maxKeys--
		rs, _ = rs[:0].decode(value, key)
		for _, r := range rs {
			if r.Deleted && !r.lostConflict && isWanted(r) {
				t := Tombstone{Key: slices.Clone(key), Offset: r.Offset, Time: r.Time, IsCrossPartition: r.crossPartition}
				list.byPartition[r.Partition] = append(list.byPartition[r.Partition], t)
			}
		}
	}
	for _, some := range list.byPartition {
		slices.SortStableFunc(some, func(a, b Tombstone) int { return cmp.Compare(a.Offset, b.Offset) })
	}
	return list
}

// From returns a partition's tombstones from an offset on. The caller must not change them.
func (l *TombstoneList) From(partition int32, from port.Offset) []Tombstone {
	all := l.byPartition[partition]
	return all[sort.Search(len(all), func(i int) bool { return all[i].Offset >= from }):]
}

// Next returns the offset before which the index had seen a partition's records when the list was made.
func (l *TombstoneList) Next(partition int32) port.Offset {
	if int(partition) >= len(l.progress) {
		return 0
	}
	return l.progress[partition].Next
}

// MissingTombstones returns the offsets before which the index may lack tombstones that a reader needs who continues at
// from: those that it has never derived, because Kafka had removed the deleted value, and those that it has evicted.
func (x *Index) MissingTombstones(q port.TombstoneQuery, from port.Offset) (neverDerived, evicted port.Offset) {
	p := x.Progress(q.TP.Partition)
	neverDerived = min(p.CompleteFrom, p.Next)
	if q.Prefix {
		return neverDerived, p.EvictedBefore
	}
	// Only the newest record of a key counts, so its rows may prove that the reader misses nothing.
	rs := x.rowsOf(q.Key)
	own := rs.inPartition(q.TP.Partition)
	switch {
	case len(rs) == 0:
		return neverDerived, p.EvictedBefore
	case slices.ContainsFunc(rs, Row.isVisible), own != nil && own.Offset >= from:
		return 0, 0
	}
	return neverDerived, 0
}
