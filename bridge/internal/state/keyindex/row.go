package keyindex

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Row is the newest record of a key in one partition.
type Row struct {
	Partition int32
	Offset    port.Offset
	Time      int64 // the record's timestamp; not kept for the values of a mapping's subjects
	Deleted   bool

	// lost means that the key's row in another partition wins.
	lost bool
	// crossPartition is set in a deletion for a subject that the key had in another partition. Whether the
	// log has such a deletion depends on which partition a node has read first.
	crossPartition bool
	// rankDrop is how far the row's rank is below the highest rank of the key's earlier records in this
	// partition. It is 0 unless a record has ranked below an earlier one: see contest.
	rankDrop uint64
	// subjects are what the mapping has made from the record. Only rows in Index.moves have them.
	subjects [][]byte
	// user says who is charged for the key's memory. Index.change keeps it in the key's first row only.
	user userBucket
}

// maxTime limits timestamps, so that no rank overflows. Producers may send any.
const maxTime = 1 << 60

// rank orders the rows of a key as clients do: by time, and a deletion after a value.
func (r *Row) rank() int64 {
	if r.Deleted {
		return 2*r.Time + 1
	}
	return 2 * r.Time
}

// isVisible reports whether readers get the row's value.
func (r Row) isVisible() bool { return !r.Deleted && !r.lost }

// rows has the rows of a key, by partition.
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

// winner returns the row that decides what the key is, or nil.
func (rs rows) winner() *Row {
	for i := range rs {
		if !rs[i].lost {
			return &rs[i]
		}
	}
	return nil
}

// isTied reports whether a value has lost against a record with the same timestamp.
func (rs rows) isTied() bool {
	winner := rs.winner()
	return winner != nil && slices.ContainsFunc(rs, func(r Row) bool { return r.lost && !r.Deleted && r.Time == winner.Time })
}

// bestValue returns the best row that is no deletion, or nil. Readers may hold it even if a deletion has beaten
// it: Kafka forgets deletions, and a node that reads the topic after that takes that row for the winner.
func (rs rows) bestValue() (best *Row) {
	for i := range rs {
		if r := &rs[i]; !r.Deleted && (best == nil || r.rank() >= best.rank()) {
			best = r
		}
	}
	return best
}

// upsert returns the rows with r in the place of its partition's.
func (rs rows) upsert(r Row) rows {
	i, had := slices.BinarySearchFunc(rs, r.Partition, func(r Row, p int32) int { return cmp.Compare(r.Partition, p) })
	if had {
		rs[i] = r
		return rs
	}
	return slices.Insert(rs, i, r)
}

// resolveConflict adds the row of a new record and chooses the winner. upset is true if a row has lost whose
// predecessor would have won, because times have gone back: a reader may hold that predecessor, and
// no record that it gets will replace it.
func (rs rows) resolveConflict(r Row) (_ rows, invalidated bool) {
	r.Time = min(max(r.Time, -maxTime), maxTime)
	if old := rs.inPartition(r.Partition); old != nil {
		r.rankDrop = uint64(max(0, old.rank()+int64(old.rankDrop)-r.rank()))
	}
	rs = rs.upsert(r)
	best := &rs[0]
	for i := range rs {
		if rs[i].rank() >= best.rank() { // in a tie the higher partition wins
			best = &rs[i]
		}
	}
	for i := range rs {
		r := &rs[i]
		r.lost = r != best
		if r.lost && r.rankDrop > 0 && r.rank()+int64(r.rankDrop) >= best.rank() {
			invalidated, r.rankDrop = true, 0 // readers start again, so once is enough
		}
	}
	return rs, invalidated
}

// A row is encoded as varints: partition, offset with two bits, time. If the bit rowHasFlags is set, a
// byte of flags follows, and what they announce.
const (
	rowDeleted = 1 << iota
	rowHasFlags
)

const (
	flagLost = 1 << iota
	flagCrossPartition
	flagRankDrop
	flagSubjects
	flagUser
)

// maxOffset is the highest offset that fits into a row. No partition reaches it.
const maxOffset = math.MaxInt64 >> 2

func bit(set bool, value byte) byte {
	if set {
		return value
	}
	return 0
}

// encode appends the rows of a key. Subjects end with the key, which is left out.
func (rs rows) encode(b, key []byte) []byte {
	for i := range rs {
		r := &rs[i]
		flags := bit(r.lost, flagLost) | bit(r.crossPartition, flagCrossPartition) | bit(r.rankDrop > 0, flagRankDrop) | bit(len(r.subjects) > 0, flagSubjects) |
			bit(r.user != noUser, flagUser)
		b = binary.AppendUvarint(b, uint64(r.Partition))
		b = binary.AppendUvarint(b, uint64(r.Offset)<<2|uint64(bit(r.Deleted, rowDeleted)|bit(flags != 0, rowHasFlags)))
		b = binary.AppendVarint(b, r.Time)
		if flags != 0 {
			b = append(b, flags)
		}
		if r.rankDrop > 0 {
			b = binary.AppendUvarint(b, r.rankDrop)
		}
		if r.user != noUser {
			b = binary.AppendUvarint(b, uint64(r.user))
		}
		for k, subject := range r.subjects {
			start, cut := bytes.CutSuffix(subject, key)
			b = append(binary.AppendUvarint(b, uint64(len(start))<<2|uint64(bit(cut, 1)|bit(k < len(r.subjects)-1, 2))), start...)
		}
	}
	return b
}

// isOnlyInOtherPartition reports whether encoded rows are a single plain one of another partition, as most are.
// It is several times quicker than decode.
func isOnlyInOtherPartition(b []byte, partition int32) bool {
	first, n := binary.Uvarint(b)
	if n <= 0 || first == uint64(partition) {
		return false
	}
	varints := 0
	for _, c := range b[n:] {
		varints += int(^c >> 7)
	}
	return varints == 2
}

// decodeLocation returns the place of a key from its encoded rows. For a single plain row it is several times quicker
// than decode.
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

// decode appends the rows of a key. They share no memory with b. ok is false if b is malformed.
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
			Deleted: offset&rowDeleted != 0, lost: flags&flagLost != 0, crossPartition: flags&flagCrossPartition != 0,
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
