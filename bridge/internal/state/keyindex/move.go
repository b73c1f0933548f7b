package keyindex

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A mapping shows a key under subjects that are made from its record. If order 42 moves from
// customer 7 to customer 8, or is deleted, the subject 7/42 needs a deletion. So the index of a
// mapping also has the subjects of each key in Kafka, and chooses the winner there.
//
// Each subject and each such deletion has an offset of its own. The last subject gets the record's offset.
// The other subjects get the offsets just before it, and the deletions those before the subjects.

// Moved is what a record has changed.
type Moved struct {
	// Left has the deletions that readers must get before the record, in order.
	Left []port.Record
	// Upset has the subjects of which readers may hold something that no record will replace, or lack
	// something that no record will bring.
	Upset [][]byte
}

// Move adds a record under its subjects. own is its key in Kafka. A record without a value is itself
// the deletion for its subjects.
func (x *Index) Move(partition int32, own []byte, r *port.Record, subjects [][]byte) (m Moved) {
	if !x.takes(partition, r) || own == nil {
		return m
	}
	now := Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil}
	if !now.Deleted {
		now.subjects = subjects
	}

	// First the record competes with its key's rows in other partitions.
	var former, held Row // the partition's row before, and the one that readers may hold
	var all rows         // the key's rows afterwards, if there are several
	upset := false
	by := shareOfRecord(r)
	x.change(&x.moves, own, by, func(rs rows) rows {
		if old := rs.of(partition); old != nil {
			former = *old
		}
		if old := rs.bestValue(); old != nil {
			held = *old
		}
		rs, upset = rs.contest(now)
		now = *rs.of(partition)
		if len(rs) > 1 {
			all = slices.Clone(rs)
		}
		return rs
	})
	put := func(subject []byte, row Row) {
		x.change(&x.keys, subject, by, func(rs rows) rows { return rs.with(row) })
	}

	// The subjects that the key has left get marks.
	mark := Row{Partition: partition, Offset: now.before(len(subjects)), Time: now.Time, Deleted: true, lost: former.lost}
	left := without(former.subjects, subjects)
	if !now.lost && (held.Partition != partition || held.lost) { // another partition has decided the key so far
		for _, subject := range left {
			put(subject, mark)
		}
		left = without(held.subjects, subjects)
		mark.lost = false
		mark.foreign = true
	}
	for i, subject := range left {
		mark.Offset = now.before(len(subjects)) - port.Offset(len(left)-1-i)
		put(subject, mark)
		m.Left = append(m.Left, port.Record{Offset: mark.Offset, Timestamp: r.Timestamp, Key: subject})
	}

	// The record's own subjects get its rows.
	for i, subject := range subjects {
		row := Row{Partition: partition, Offset: r.Offset - port.Offset(len(subjects)-1-i), Deleted: now.Deleted, lost: now.lost}
		if now.Deleted {
			row.Time = now.Time
		}
		put(subject, row)
	}

	// The winner may have changed, so the subjects of all rivals must agree with it.
	for _, row := range all {
		for _, subject := range row.subjects {
			x.settle(subject, all.winner(), row.Partition == partition)
		}
		if upset {
			m.Upset = append(m.Upset, row.subjects...)
		}
	}
	if upset {
		m.Upset = append(m.Upset, former.subjects...)
	}
	return m
}

// before returns the last offset before those of a record's subjects.
func (r *Row) before(subjects int) port.Offset { return r.Offset - port.Offset(max(subjects, 1)) }

// settle makes the rows of a subject agree with the winner of its key. isNew means that the subject has just
// got a value. If that value has lost, readers may have got it from a node that did not have the winner yet,
// so an earlier deletion is not enough.
func (x *Index) settle(subject []byte, winner *Row, isNew bool) {
	shown := contains(winner.subjects, subject)
	x.change(&x.keys, subject, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; shown {
				r.lost = r.Partition != winner.Partition
			} else if !r.Deleted {
				r.lost = true
			}
		}
		if !shown && (isNew || rs.winner() == nil) {
			at := winner.before(len(winner.subjects))
			if own := rs.of(winner.Partition); own != nil { // the winner may be a deletion for this subject
				at = max(at, own.Offset)
			}
			rs = rs.with(Row{Partition: winner.Partition, Offset: at, Time: winner.Time, Deleted: true, foreign: true})
		}
		return rs
	})
}

func contains(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// without returns the keys that are not among others.
func without(keys, others [][]byte) (rest [][]byte) {
	for _, key := range keys {
		if !contains(others, key) {
			rest = append(rest, key)
		}
	}
	return rest
}
