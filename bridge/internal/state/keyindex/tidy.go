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
	Moment
	moves  keytree.View
	mapped bool
}

// Snapshot returns the index as it is now.
func (x *Index) Snapshot() *Snapshot {
	return &Snapshot{*x.Look(nil), x.moves.View(nil), x.mapped}
}

// inKafka returns the keys that records have in Kafka.
func (s *Snapshot) inKafka() keytree.View {
	if s.mapped {
		return s.moves
	}
	return s.keys
}

// where yields the keys of a view whose rows pass a test.
func where(view keytree.View, test func(key []byte, rs rows) bool) iter.Seq[[]byte] {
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

// Gone reports whether Kafka has removed the record at an offset.
type Gone func(partition int32, at port.Offset) bool

func (gone Gone) row(r Row) bool { return !r.Deleted && gone(r.Partition, r.Offset) }

// Expired yields the keys in Kafka that have a record that is gone.
func (s *Snapshot) Expired(gone Gone) iter.Seq[[]byte] {
	return where(s.inKafka(), func(_ []byte, rs rows) bool { return slices.ContainsFunc(rs, gone.row) })
}

// Expire removes the records of a key in Kafka that are gone, and returns the keys that clients no
// longer get. A winner becomes a mark, so that the records that it has beaten do not come back.
func (x *Index) Expire(own []byte, gone Gone) (ended [][]byte) {
	tree := &x.keys
	if x.mapped {
		tree = &x.moves
	}
	var expired rows
	deleted := false // whether the winner is a deletion; then readers may hold a loser, see bestValue
	x.change(tree, own, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; gone.row(*r) {
				expired = append(expired, *r)
				r.Deleted, r.subjects = !r.lost, nil
			}
		}
		if winner := rs.winner(); winner != nil {
			deleted = winner.Deleted
		}
		return slices.DeleteFunc(rs, gone.row)
	})
	for _, r := range expired {
		switch {
		case r.lost && !deleted:
		case x.mapped:
			ended = append(ended, r.subjects...)
		default:
			ended = [][]byte{own}
		}
		for _, subject := range r.subjects {
			x.change(&x.keys, subject, noUser, func(rs rows) rows {
				if row := rs.of(r.Partition); row != nil {
					row.Deleted, row.Time = true, r.Time
				}
				return rs
			})
		}
	}
	return ended
}

// Marks selects some of the marks.
type Marks func(key []byte, rs rows) bool

// Until selects the marks whose deletions are not later than a time in Unix milliseconds.
func Until(time int64) Marks {
	return func(_ []byte, rs rows) bool {
		return !slices.ContainsFunc(rs, func(r Row) bool { return r.Time > time })
	}
}

// Marked yields the keys that Trim would remove.
func (s *Snapshot) Marked(which Marks) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for i, view := range []keytree.View{s.keys, s.moves} {
			for key := range where(view, func(key []byte, rs rows) bool { return rs.isMark(i == 1) && which(key, rs) }) {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// MedianMark returns the time up to which about half of the marks were made.
func (s *Snapshot) MedianMark() int64 {
	const sample = 4096
	var times []int64
	var rs rows
	seen, step := 0, 1
	for i, view := range []keytree.View{s.keys, s.moves} {
		for key, value := range view.All {
			rs, _ = rs[:0].decode(value, key)
			if !rs.isMark(i == 1) {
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

// Trim removes a key if it is one of the selected marks.
func (x *Index) Trim(key []byte, which Marks) {
	for _, tree := range []*keytree.Tree{&x.keys, &x.moves} {
		x.change(tree, key, noUser, func(rs rows) rows {
			if !rs.isMark(tree == &x.moves) || !which(key, rs) {
				return rs
			}
			if tree == &x.keys {
				for _, r := range rs {
					p := x.part(r.Partition)
					p.Trimmed = max(p.Trimmed, r.Offset+1)
				}
			}
			return rs[:0]
		})
	}
}

// Offsets returns for each partition the offsets of its rows, in order. The rows of marks are included only
// if marks is true.
func (s *Snapshot) Offsets(marks bool) [][]port.Offset {
	offsets := make([][]port.Offset, len(s.parts))
	var rs rows
	for key, value := range s.keys.All {
		rs, _ = rs[:0].decode(value, key)
		if !marks && rs.isMark(false) {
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
