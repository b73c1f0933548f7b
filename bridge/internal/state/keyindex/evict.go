package keyindex

import (
	"iter"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file removes entries from an index: keys whose records Kafka has deleted, and tombstones that are too old or too
// many. Finding them takes a scan of all keys. The scan runs on a Snapshot, so the caller needs its lock only for the
// removals.

// A Snapshot is an immutable copy-on-write image of a whole index. It can be read without a lock.
type Snapshot struct {
	View
	sourceKeys keytree.View
	mapped     bool
}

// Snapshot returns the index as it is now.
func (x *Index) Snapshot() *Snapshot {
	return &Snapshot{*x.ViewPrefix(nil), x.sourceKeys.View(nil), x.mapped}
}

// sourceView returns the tree that is keyed by the records' keys in Kafka.
func (s *Snapshot) sourceView() keytree.View {
	if s.mapped {
		return s.sourceKeys
	}
	return s.keys
}

// keysWhere yields a copy of each key in a view for whose rows test returns true.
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

// Chunks groups keys into slices of at most n.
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

// DeletedInKafka reports whether Kafka no longer has the record at an offset, for example because of retention.
type DeletedInKafka func(partition int32, at port.Offset) bool

func (isDeleted DeletedInKafka) hasRow(r Row) bool {
	return !r.Deleted && isDeleted(r.Partition, r.Offset)
}

// Expired yields the source keys that have a value whose record Kafka has deleted.
func (s *Snapshot) Expired(isDeleted DeletedInKafka) iter.Seq[[]byte] {
	return keysWhere(s.sourceView(), func(_ []byte, rs rows) bool { return slices.ContainsFunc(rs, isDeleted.hasRow) })
}

// Expire removes the rows of a source key whose records Kafka has deleted. It returns the keys or subjects that readers
// may have and must now drop. An expired winner becomes a tombstone, so that the conflicting records that it has beaten
// do not reappear.
func (x *Index) Expire(sourceKey []byte, isDeleted DeletedInKafka) (removed [][]byte) {
	tree := &x.keys
	if x.mapped {
		tree = &x.sourceKeys
	}
	var expired rows
	deleted := false // deleted means that the winner is a deletion. Readers may then have a losing value: see bestNonDeletion.
	x.update(tree, sourceKey, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; isDeleted.hasRow(*r) {
				expired = append(expired, *r)
				r.Deleted, r.subjects = !r.lostConflict, nil
			}
		}
		if winner := rs.winner(); winner != nil {
			deleted = winner.Deleted
		}
		return slices.DeleteFunc(rs, isDeleted.hasRow)
	})
	for _, r := range expired {
		switch {
		case r.lostConflict && !deleted:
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

// A TombstoneFilter selects tombstones for eviction.
type TombstoneFilter func(key []byte, rs rows) bool

// TombstonesUntil selects the tombstones whose timestamps are not later than a time in Unix milliseconds.
func TombstonesUntil(time int64) TombstoneFilter {
	return func(_ []byte, rs rows) bool {
		return !slices.ContainsFunc(rs, func(r Row) bool { return r.Time > time })
	}
}

// Tombstones yields the keys of the tombstones that a filter selects, to be passed to EvictTombstone.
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

// MedianTombstoneTime estimates the median timestamp of the tombstones from a sample. If there are none, it returns a
// time before all timestamps.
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
			if len(times) == 2*sample { // The sample is full, so it is halved, and so is the sampling rate.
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

// EvictTombstone removes a key if it is still a tombstone that the filter selects.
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

// Offsets returns the sorted offsets of the rows in each partition. The rows of deleted keys are included only if
// tombstones is true.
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

// RowTimes returns the times of each partition.
func (s *Snapshot) RowTimes() []port.RowTimes {
	times := make([]port.RowTimes, len(s.progress))
	lowest := slices.Repeat([]port.Offset{maxOffset}, len(s.progress))
	var rs rows
	for key, value := range s.keys.All {
		rs, _ = rs[:0].decode(value, key)
		for _, r := range rs {
			t := &times[r.Partition]
			if r.Deleted {
				t.NewestDeletion = max(t.NewestDeletion, r.Time)
				continue
			}
			t.Newest = max(t.Newest, r.Time)
			if r.isVisible() && r.Offset < lowest[r.Partition] {
				lowest[r.Partition], t.Oldest = r.Offset, r.Time
			}
		}
	}
	return times
}
