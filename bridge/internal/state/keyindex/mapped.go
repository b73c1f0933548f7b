package keyindex

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file maintains the index of a mapping, which is a secondary index: it lists a record under subjects that are
// derived from the record's fields. If order 42 moves from customer 7 to customer 8, or is deleted, readers of the old
// subject 7/42 need a deletion, although Kafka has no such record. To generate it, the index also keeps the current
// subjects of each source key. Conflicts between partitions are resolved by source key.
//
// A mapped partition has several offsets for each record in Kafka, so that each subject and each generated deletion has
// its own. The last subject gets the record's offset, the other subjects get the offsets just before it, and the
// deletions come before the subjects.

// A MappedResult says what a record has changed in a mapping's index.
type MappedResult struct {
	// Deletions has a generated deletion for each subject that the record's key no longer has. Readers must get them in
	// order, before the record itself.
	Deletions []port.Record
	// Invalidated has the subjects whose readers must resync, because they may have a wrong value, or lack one, and no
	// later record will correct that.
	Invalidated [][]byte
}

// AddMapped indexes a record under the subjects that the mapping has derived from it. sourceKey is the record's key in
// Kafka. A record without a value deletes the given subjects. Each subject gets the tag.
func (x *Index) AddMapped(partition int32, sourceKey []byte, r *port.Record, subjects [][]byte, tag Tag) (m MappedResult) {
	if !x.accept(partition, r) || sourceKey == nil {
		return m
	}
	now := Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil}
	if !now.Deleted {
		now.subjects = subjects
	}

	// First the record is compared with the rows of its source key in other partitions, to find the winner.
	var former, held Row // former is this partition's previous row, and held is the row that readers may have.
	var all rows         // all has the key's rows after the update, if there are several.
	invalidated := false
	user := userBucketOfRecord(r)
	x.update(&x.sourceKeys, sourceKey, user, func(rs rows) rows {
		if old := rs.inPartition(partition); old != nil {
			former = *old
		}
		if old := rs.bestNonDeletion(); old != nil {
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

	// The subjects that the key no longer has get tombstones.
	tombstone := Row{Partition: partition, Offset: now.offsetBeforeSubjects(len(subjects)), Time: now.Time, Deleted: true, lostConflict: former.lostConflict}
	left := without(former.subjects, subjects)
	if !now.lostConflict && (held.Partition != partition || held.lostConflict) {
		// The record wins, but readers have the subjects of another partition's record. Those are the ones to delete.
		for _, subject := range left {
			put(subject, tombstone)
		}
		left = without(held.subjects, subjects)
		tombstone.lostConflict = false
		tombstone.crossPartition = true
	}
	for i, subject := range left {
		tombstone.Offset = now.offsetBeforeSubjects(len(subjects)) - port.Offset(len(left)-1-i)
		put(subject, tombstone)
		m.Deletions = append(m.Deletions, port.Record{Offset: tombstone.Offset, Timestamp: r.Timestamp, Key: subject})
	}

	// Each of the record's subjects gets a row.
	for i, subject := range subjects {
		row := Row{Partition: partition, Offset: r.Offset - port.Offset(len(subjects)-1-i), Deleted: now.Deleted, Tag: tag, lostConflict: now.lostConflict}
		if now.Deleted {
			row.Time = now.Time
		}
		put(subject, row)
	}

	// The winner may have changed, so the subjects of all conflicting records are brought in line with it.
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

// offsetBeforeSubjects returns the highest offset that lies before those of a record's subjects. Generated deletions
// end there.
func (r *Row) offsetBeforeSubjects(subjects int) port.Offset {
	return r.Offset - port.Offset(max(subjects, 1))
}

// alignWithWinner updates the rows of a subject so that the subject is visible only if the winning record of its source
// key has it.
//
// isNew means that the subject has just got a value. If that value loses, the subject gets a new tombstone even if it
// has an older one, because readers may have got the value from a node that had not seen the winner yet.
func (x *Index) alignWithWinner(subject []byte, winner *Row, isNew bool) {
	visible := contains(winner.subjects, subject)
	x.update(&x.keys, subject, noUser, func(rs rows) rows {
		for i := range rs {
			if r := &rs[i]; visible {
				r.lostConflict = r.Partition != winner.Partition
			} else if !r.Deleted {
				r.lostConflict = true
			}
		}
		if !visible && (isNew || rs.winner() == nil) {
			at := winner.offsetBeforeSubjects(len(winner.subjects))
			// The winner may already have a deletion for this subject.
			if own := rs.inPartition(winner.Partition); own != nil {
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
