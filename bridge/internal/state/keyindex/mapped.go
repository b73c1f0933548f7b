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

// MappedResult is what a record has changed.
type MappedResult struct {
	// Deletions has the deletions that readers must get before the record, in order.
	Deletions []port.Record
	// Invalidated has the subjects of which readers may hold something that no record will replace, or lack
	// something that no record will bring.
	Invalidated [][]byte
}

// AddMapped adds a record under its subjects. own is its key in Kafka. A record without a value is itself
// the deletion for its subjects.
func (x *Index) AddMapped(partition int32, sourceKey []byte, r *port.Record, subjects [][]byte) (m MappedResult) {
	if !x.accept(partition, r) || sourceKey == nil {
		return m
	}
	now := Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil}
	if !now.Deleted {
		now.subjects = subjects
	}

	// First the record competes with its key's rows in other partitions.
	var former, held Row // the partition's row before, and the one that readers may hold
	var all rows         // the key's rows afterwards, if there are several
	invalidated := false
	user := bucketOfRecord(r)
	x.update(&x.sourceKeys, sourceKey, user, func(rs rows) rows {
		if old := rs.inPartition(partition); old != nil {
			former = *old
		}
		if old := rs.bestValue(); old != nil {
			held = *old
		}
		rs, invalidated = rs.resolveConflict(now)
		now = *rs.inPartition(partition)
		if len(rs) > 1 {
			all = slices.Clone(rs)
		}
		return rs
	})
	put := func(subject []byte, row Row) {
		x.update(&x.keys, subject, user, func(rs rows) rows { return rs.upsert(row) })
	}

	// The subjects that the key has left get marks.
	tombstone := Row{Partition: partition, Offset: now.offsetBeforeSubjects(len(subjects)), Time: now.Time, Deleted: true, lost: former.lost}
	left := without(former.subjects, subjects)
	if !now.lost && (held.Partition != partition || held.lost) { // another partition has decided the key so far
		for _, subject := range left {
			put(subject, tombstone)
		}
		left = without(held.subjects, subjects)
		tombstone.lost = false
		tombstone.crossPartition = true
	}
	for i, subject := range left {
		tombstone.Offset = now.offsetBeforeSubjects(len(subjects)) - port.Offset(len(left)-1-i)
		put(subject, tombstone)
		m.Deletions = append(m.Deletions, port.Record{Offset: tombstone.Offset, Timestamp: r.Timestamp, Key: subject})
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
			x.alignWithWinner(subject, all.winner(), row.Partition == partition)
		}
		if invalidated {
			m.Invalidated = append(m.Invalidated, row.subjects...)
		}
	}
	if invalidated {
		m.Invalidated = append(m.Invalidated, former.subjects...)
	}
	return m
}

// offsetBeforeSubjects returns the last offset before those of a record's subjects.
func (r *Row) offsetBeforeSubjects(subjects int) port.Offset {
	return r.Offset - port.Offset(max(subjects, 1))
}

// alignWithWinner makes the rows of a subject agree with the winner of its key. isNew means that the subject has just
// got a value. If that value has lost, readers may have got it from a node that did not have the winner yet,
// so an earlier deletion is not enough.
func (x *Index) alignWithWinner(subject []byte, winner *Row, isNew bool) {
	visible := contains(winner.subjects, subject)
	x.update(&x.keys, subject, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; visible {
				r.lost = r.Partition != winner.Partition
			} else if !r.Deleted {
				r.lost = true
			}
		}
		if !visible && (isNew || rs.winner() == nil) {
			at := winner.offsetBeforeSubjects(len(winner.subjects))
			if own := rs.inPartition(winner.Partition); own != nil { // the winner may be a deletion for this subject
				at = max(at, own.Offset)
			}
			rs = rs.upsert(Row{Partition: winner.Partition, Offset: at, Time: winner.Time, Deleted: true, crossPartition: true})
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
