package keyindex

import (
	"iter"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// Keys leave an index without a record if Kafka has removed them, and marks when they are old or
// many. Both take a search of all keys. That is done in a Snapshot, so that the index is locked
// only for the changes.

// A Snapshot is a whole index at one time. It needs no lock.
type Snapshot struct {
	View
	sourceKeys keytree.View
	mapped     bool
}

// Snapshot returns the index as it is now.
func (x *Index) Snapshot() *Snapshot {
	return &Snapshot{*x.ViewPrefix(nil), x.sourceKeys.View(nil), x.mapped}
}

// sourceView returns the keys that records have in Kafka.
func (s *Snapshot) sourceView() keytree.View {
	if s.mapped {
		return s.sourceKeys
	}
	return s.keys
}

// keysWhere yields the keys of a view whose rows pass a test.
func keysWhere(view keytree.View, test func(key []byte, rs rows) bool) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var rs rows
		for key, value := range view.All {
			rs, _ = rs[:0].decode(value, key)
			if test(key, rs) && !yield(append([]byte{}, key...)) {
				return
			}
		}
	}
}

// Chunks yields n keys at a time.
func Chunks(keys iter.Seq[[]byte], n int) iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		var some [][]byte
		for key := range keys {
			some = append(some, key)
			if len(some) == n {
				if !yield(some) {
					return
				}
				some = nil
			}
		}
		if len(some) > 0 {
			yield(some)
		}
	}
}

// DeletedInKafka reports whether Kafka has removed the record at an offset.
type DeletedInKafka func(partition int32, at port.Offset) bool

func (isDeleted DeletedInKafka) hasRow(r Row) bool {
	return !r.Deleted && isDeleted(r.Partition, r.Offset)
}

// Expired yields the keys in Kafka that have a record that is gone.
func (s *Snapshot) Expired(isDeleted DeletedInKafka) iter.Seq[[]byte] {
	return keysWhere(s.sourceView(), func(_ []byte, rs rows) bool { return slices.ContainsFunc(rs, isDeleted.hasRow) })
}

// Expire removes the records of a key in Kafka that are gone, and returns the keys that clients no
// longer get. A winner becomes a mark, so that the records that it has beaten do not come back.
func (x *Index) Expire(sourceKey []byte, isDeleted DeletedInKafka) (removed [][]byte) {
	tree := &x.keys
	if x.mapped {
		tree = &x.sourceKeys
	}
	var expired rows
	deleted := false // whether the winner is a deletion; then readers may hold a loser, see bestValue
	x.update(tree, sourceKey, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; isDeleted.hasRow(*r) {
				expired = append(expired, *r)
				r.Deleted, r.subjects = !r.lost, nil
			}
		}
		if winner := rs.winner(); winner != nil {
			deleted = winner.Deleted
		}
		return slices.DeleteFunc(rs, isDeleted.hasRow)
	})
	for _, r := range expired {
		switch {
		case r.lost && !deleted:
		case x.mapped:
			removed = append(removed, r.subjects...)
		default:
			removed = [][]byte{sourceKey}
		}
		for _, subject := range r.subjects {
			x.update(&x.keys, subject, noUser, func(rs rows) rows {
				if row := rs.inPartition(r.Partition); row != nil {
					row.Deleted, row.Time = true, r.Time
				}
				return rs
			})
		}
	}
	return removed
}

// TombstoneFilter selects some of the marks.
type TombstoneFilter func(key []byte, rs rows) bool

// TombstonesUntil selects the marks whose deletions are not later than a time in Unix milliseconds.
func TombstonesUntil(time int64) TombstoneFilter {
	return func(_ []byte, rs rows) bool {
		return !slices.ContainsFunc(rs, func(r Row) bool { return r.Time > time })
	}
}

// Tombstones yields the keys that Trim would remove.
func (s *Snapshot) Tombstones(filter TombstoneFilter) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for i, view := range []keytree.View{s.keys, s.sourceKeys} {
			for key := range keysWhere(view, func(key []byte, rs rows) bool { return rs.isTombstone(i == 1) && filter(key, rs) }) {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// MedianTombstoneTime returns the time up to which about half of the marks were made.
func (s *Snapshot) MedianTombstoneTime() int64 {
	const sample = 4096
	var times []int64
	var rs rows
	seen, step := 0, 1
	for i, view := range []keytree.View{s.keys, s.sourceKeys} {
		for key, value := range view.All {
			rs, _ = rs[:0].decode(value, key)
			if !rs.isTombstone(i == 1) {
				continue
			}
			seen++
			if seen%step == 0 {
				times = append(times, slices.MaxFunc(rs, func(a, b Row) int { return int(min(max(a.Time-b.Time, -1), 1)) }).Time)
			}
			if len(times) == 2*sample { // halve the sample, and sample half as often from now on
				for k := range sample {
					times[k] = times[2*k]
				}
				times, step = times[:sample], 2*step
			}
		}
	}
	if len(times) == 0 {
		return -maxTime - 1
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// EvictTombstone removes a key if it is one of the selected marks.
func (x *Index) EvictTombstone(key []byte, filter TombstoneFilter) {
	for _, tree := range []*keytree.Tree{&x.keys, &x.sourceKeys} {
		x.update(tree, key, noUser, func(rs rows) rows {
			if !rs.isTombstone(tree == &x.sourceKeys) || !filter(key, rs) {
				return rs
			}
			if tree == &x.keys {
				for _, r := range rs {
					p := x.progressOf(r.Partition)
					p.EvictedBefore = max(p.EvictedBefore, r.Offset+1)
				}
			}
			return rs[:0]
		})
	}
}

// Offsets returns for each partition the offsets of its rows, in order. The rows of marks are included only
// if marks is true.
func (s *Snapshot) Offsets(tombstones bool) [][]port.Offset {
	offsets := make([][]port.Offset, len(s.progress))
	var rs rows
	for key, value := range s.keys.All {
		rs, _ = rs[:0].decode(value, key)
		if !tombstones && rs.isTombstone(false) {
			continue
		}
		for _, r := range rs {
			offsets[r.Partition] = append(offsets[r.Partition], r.Offset)
		}
	}
	for _, list := range offsets {
		slices.Sort(list)
	}
	return offsets
}
