package keyindex

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Row describes the newest record of a key in one partition.
type Row struct {
	Partition int32
	Offset    port.Offset
	Time      int64 // Time is the record's timestamp. It is 0 for a mapping's subject that has a value.
	Deleted   bool
	Tag       Tag // Only the rows of a mapping's subjects have a tag.

	// lostConflict means that the key's row in another partition wins.
	lostConflict bool
	// crossPartition is set in a generated deletion for a subject that the key had in another partition. Whether a node
	// generates such a deletion depends on which partition it read first, so nodes may differ.
	crossPartition bool
	// rankDrop is how far this row's rank is below the highest rank among the key's earlier records in this partition.
	// It is 0 unless timestamps have gone backwards. See resolveConflict.
	rankDrop uint64
	// subjects are the subjects that the mapping has derived from the record. Only rows in Index.sourceKeys have them.
	subjects [][]byte
	// user says whose quota is charged for the key's memory. Index.update stores it only in the key's first row.
	user userBucket
}

// maxTime clamps timestamps so that rank cannot overflow. A producer may send any timestamp.
const maxTime = 1 << 60

// rank orders conflicting rows as clients do: the later timestamp ranks higher, and for equal timestamps a deletion
// ranks above a value.
func (r *Row) rank() int64 {
	if r.Deleted {
		return 2*r.Time + 1
	}
	return 2 * r.Time
}

// isVisible reports whether readers get the row's value.
func (r Row) isVisible() bool { return !r.Deleted && !r.lostConflict }

// rows has the rows of one key, sorted by partition.
type rows []Row

// inPartition returns the row of a partition, or nil.
func (rs rows) inPartition(partition int32) *Row {
	for i := range rs {
		if rs[i].Partition == partition {
			return &rs[i]
		}
	}
	return nil
}

// winner returns the row that wins among the key's partitions, or nil if there is none.
func (rs rows) winner() *Row {
	for i := range rs {
		if !rs[i].lostConflict {
			return &rs[i]
		}
	}
	return nil
}

// isTied reports whether a value has lost against a record with the same timestamp.
func (rs rows) isTied() bool {
	winner := rs.winner()
	return winner != nil && slices.ContainsFunc(rs, func(r Row) bool { return r.lostConflict && !r.Deleted && r.Time == winner.Time })
}

// bestNonDeletion returns the highest-ranking row that is not a deletion, or nil. Readers may have that value even if a
// deletion beats it: Kafka eventually removes tombstones, and a node that reads the topic after that sees the value as
// the winner.
func (rs rows) bestNonDeletion() (best *Row) {
	for i := range rs {
		if r := &rs[i]; !r.Deleted && (best == nil || r.rank() >= best.rank()) {
			best = r
		}
	}
	return best
}

// upsert inserts r, or replaces the row of the same partition.
func (rs rows) upsert(r Row) rows {
	i, had := slices.BinarySearchFunc(rs, r.Partition, func(r Row, p int32) int { return cmp.Compare(r.Partition, p) })
	if had {
		rs[i] = r
		return rs
	}
	return slices.Insert(rs, i, r)
}

// resolveConflict adds the row of a new record, and chooses the key's winner by last-write-wins.
//
// invalidated is true if a losing row has replaced an earlier record of its partition that would have won, which
// happens when timestamps go backwards. A reader may still have that earlier record, and would discard the real winner
// as older, so it must resync.
func (rs rows) resolveConflict(r Row) (_ rows, invalidated bool) {
	r.Time = min(max(r.Time, -maxTime), maxTime)
	if old := rs.inPartition(r.Partition); old != nil {
		r.rankDrop = uint64(max(0, old.rank()+int64(old.rankDrop)-r.rank()))
	}
	rs = rs.upsert(r)
	best := &rs[0]
	for i := range rs {
		if rs[i].rank() >= best.rank() { // In a tie the higher partition wins.
			best = &rs[i]
		}
	}
	for i := range rs {
		r := &rs[i]
		r.lostConflict = r != best
		if r.lostConflict && r.rankDrop > 0 && r.rank()+int64(r.rankDrop) >= best.rank() {
			invalidated, r.rankDrop = true, 0 // Readers resync now, so the drop need not be reported again.
		}
	}
	return rs, invalidated
}

// A row is encoded as three varints: the partition, the offset with these two bits below it, and the timestamp. If
// rowHasFlags is set, a varint with the flags and the tag follows, and then the optional fields that the flags
// announce.
const (
	rowDeleted = 1 << iota
	rowHasFlags
)

const (
	flagLostConflict = 1 << iota
	flagCrossPartition
	flagRankDrop
	flagSubjects
	flagUser
)

// maxOffset is the highest offset that fits into a row. No partition reaches it.
const maxOffset = math.MaxInt64 >> 2

func bitIf(set bool, value byte) byte {
	if set {
		return value
	}
	return 0
}

// encode appends the encoded rows of a key to b. A subject usually ends with its source key, and that suffix is not
// stored.
func (rs rows) encode(b, key []byte) []byte {
	for i := range rs {
		r := &rs[i]
		flagBits := bitIf(r.lostConflict, flagLostConflict) | bitIf(r.crossPartition, flagCrossPartition) | bitIf(r.rankDrop > 0, flagRankDrop) | bitIf(len(r.subjects) > 0, flagSubjects) |
			bitIf(r.user != noUser, flagUser)
		flags := uint64(flagBits) | uint64(r.Tag)<<tagShift
		b = binary.AppendUvarint(b, uint64(r.Partition))
		b = binary.AppendUvarint(b, uint64(r.Offset)<<2|uint64(bitIf(r.Deleted, rowDeleted)|bitIf(flags != 0, rowHasFlags)))
		b = binary.AppendVarint(b, r.Time)
		if flags != 0 {
			b = binary.AppendUvarint(b, flags)
		}
		if r.rankDrop > 0 {
			b = binary.AppendUvarint(b, r.rankDrop)
		}
		if r.user != noUser {
			b = binary.AppendUvarint(b, uint64(r.user))
		}
		for k, subject := range r.subjects {
			start, cut := bytes.CutSuffix(subject, key)
			b = append(binary.AppendUvarint(b, uint64(len(start))<<2|uint64(bitIf(cut, 1)|bitIf(k < len(r.subjects)-1, 2))), start...)
		}
	}
	return b
}

// onlyPartition returns the partition if b is too short to encode more than one row. Most keys are like that, and this
// check is several times faster than decode.
func onlyPartition(b []byte) (partition int32, ok bool) {
	first, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, false
	}
	varints := 0
	for _, c := range b[n:] {
		varints += int(^c >> 7)
	}
	// Two rows have at least five varints after the first partition.
	return int32(first & math.MaxInt32), varints >= 2 && varints <= 4
}

// decodeLocation returns the location of a key from its encoded rows. For a single row without flags it is several
// times faster than decode.
func (x *Index) decodeLocation(b, key []byte) location {
	partition, n := binary.Uvarint(b)
	offset, m := binary.Uvarint(b[n:])
	varints := 0
	for _, c := range b[n+m:] {
		varints += int(^c >> 7)
	}
	switch {
	case varints != 1:
		x.scratchRows, _ = x.scratchRows[:0].decode(b, key)
		return x.scratchRows.location()
	case offset&rowDeleted != 0:
		return noLocation
	}
	return location{int32(partition & math.MaxInt32), port.Offset(offset >> 2)}
}

// decode appends the rows that b encodes to rs. They share no memory with b. ok is false if b is malformed.
func (rs rows) decode(b, key []byte) (_ rows, ok bool) {
	ok = true
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			b, ok = nil, false
			return 0
		}
		b = b[n:]
		return v
	}
	for len(b) > 0 {
		partition := next()
		offset := next()
		time := next()
		flags := uint64(0)
		if offset&rowHasFlags != 0 {
			flags = next()
		}
		r := Row{
			Partition: int32(partition & math.MaxInt32), Offset: port.Offset(offset >> 2), Time: int64(time>>1) ^ -int64(time&1),
			Deleted: offset&rowDeleted != 0, lostConflict: flags&flagLostConflict != 0, crossPartition: flags&flagCrossPartition != 0,
			Tag: Tag(flags >> tagShift),
		}
		if flags&flagRankDrop != 0 {
			r.rankDrop = next()
		}
		if flags&flagUser != 0 {
			r.user = userBucket(min(next(), uint64(lastUserBucket)))
		}
		for more := flags&flagSubjects != 0; more; {
			head := next()
			if head>>2 > uint64(len(b)) {
				return rs, false
			}
			start, end := b[:head>>2], key
			if head&1 == 0 {
				end = nil
			}
			r.subjects = append(r.subjects, append(append(make([]byte, 0, len(start)+len(end)), start...), end...))
			b = b[len(start):]
			more = head&2 != 0
		}
		rs = append(rs, r)
	}
	return rs, ok
}
