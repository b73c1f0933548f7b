// Package keyindex knows where the newest record of each key of a topic is. It is deterministic: it
// has no clock, no lock and no goroutine.
//
// A key may have records in several partitions, because producers choose them differently or the
// topic has grown. The index has a Row for each, and one of them wins: the later by its timestamp,
// then a deletion, then the higher partition. Clients order records in the same way. The order in
// which partitions are read makes no difference.
//
// Deleted keys stay as marks, so that a reader that resumes learns of the deletion.
package keyindex

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// An Index has the keys of a topic, or the subjects of a mapping. The caller adds the records of
// each partition in order.
type Index struct {
	keys keytree.Tree // the rows of each key that clients know
	// moves has the rows of each key in Kafka, with their subjects, if a mapping makes them.
	moves   keytree.Tree
	mapped  bool
	parts   []Part
	counts  Counts
	shares  shares
	removed func(key []byte) // see OnRemoval; may be nil

	lists  []*changeList // the least recently used first
	listed int64         // their bytes

	buffer []byte // scratch space in which change encodes rows
	spare  rows
}

// A Part says which records of a partition the index has. Offsets are those of the partition as
// clients see it.
type Part struct {
	Next port.Offset `json:"Next"` // the index has all records before this offset
	// Begun is the offset from which on the index has got every record. Before it, the index has got only
	// what compaction had left, so it may lack marks.
	Begun port.Offset `json:"Begun"`
	// Trimmed is the offset from which on no mark was removed.
	Trimmed port.Offset `json:"Trimmed"`
}

// Counts say how many keys an index has.
type Counts struct {
	Keys   int // keys that have a value
	Marks  int // deleted keys, which Trim could remove
	Rivals int // keys with records in several partitions
	Tied   int // those of them whose timestamps do not say which record is the newest
	Listed int // keys in Kafka that readers get, under however many subjects
}

// New returns an empty index. One for a mapping gets its records by Move, the other by Add.
func New(mapped bool) *Index { return &Index{mapped: mapped} }

// Counts returns how many keys there are.
func (x *Index) Counts() Counts { return x.counts }

// OnRemoval sets a function that is called with each key that readers no longer get. It must not keep the key
// or use the index.
func (x *Index) OnRemoval(f func(key []byte)) { x.removed = f }

// Bytes returns how much memory the index uses.
func (x *Index) Bytes() int64 { return x.keys.Bytes() + x.moves.Bytes() + x.listed }

// Part describes a partition.
func (x *Index) Part(partition int32) Part { return *x.part(partition) }

func (x *Index) part(partition int32) *Part {
	for int(partition) >= len(x.parts) {
		x.parts = append(x.parts, Part{})
	}
	return &x.parts[partition]
}

// Advance notes that the index has all records of a partition before an offset.
func (x *Index) Advance(partition int32, next port.Offset) {
	p := x.part(partition)
	p.Next = max(p.Next, next)
}

// Begin notes that the index may have missed records of a partition before an offset.
func (x *Index) Begin(partition int32, at port.Offset) {
	p := x.part(partition)
	p.Begun = max(p.Begun, at)
}

// takes reports whether a record is new, and moves the partition past it.
func (x *Index) takes(partition int32, r *port.Record) bool {
	p := x.part(partition)
	if r.Offset < p.Next || r.Offset > maxOffset {
		return false
	}
	p.Next = r.Offset + 1
	return true
}

// Add adds a record under the key that clients know. If key is nil, the record only advances the partition.
// If upset is true, readers may hold something of the key that no record will replace.
func (x *Index) Add(partition int32, key []byte, r *port.Record) (upset bool) {
	if !x.takes(partition, r) || key == nil {
		return false
	}
	x.change(&x.keys, key, shareOfRecord(r), func(rs rows) rows {
		rs, upset = rs.contest(Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil})
		return rs
	})
	return upset
}

// change replaces the rows of a key by what f returns. A new key is charged to the share by, and an existing
// key keeps its share. f must not call change.
func (x *Index) change(tree *keytree.Tree, key []byte, by share, f func(rows) rows) {
	hasLists := len(x.lists) > 0 && tree == &x.keys
	var from place
	tree.Change(key, func(old []byte) []byte {
		rs, _ := x.spare[:0].decode(old, key)
		if hasLists {
			from = rs.place()
		}
		keys := x.counts.Keys
		x.count(tree, rs, len(key)+len(old), -1)
		if len(rs) > 0 {
			by, rs[0].share = rs[0].share, noUser
		}
		rs = f(rs)
		if len(rs) > 0 {
			rs[0].share = by
		}
		x.buffer = rs.encode(x.buffer[:0], key)
		x.spare = rs
		x.count(tree, rs, len(key)+len(x.buffer), 1)
		if x.counts.Keys < keys && x.removed != nil {
			x.removed(key)
		}
		return x.buffer
	})
	if hasLists {
		x.relist(key, from, x.spare.place())
	}
}

func (x *Index) count(tree *keytree.Tree, rs rows, bytes, by int) {
	if len(rs) == 0 {
		return
	}
	x.shares[rs[0].share] += int64(by * bytes)
	moves := tree == &x.moves
	if moves == x.mapped { // the tree has the keys in Kafka
		if len(rs) > 1 {
			x.counts.Rivals += by
		}
		if rs.isTied() {
			x.counts.Tied += by
		}
		if winner := rs.winner(); winner != nil && winner.hasValue(moves) {
			x.counts.Listed += by
		}
	}
	switch {
	case rs.isMark(moves):
		x.counts.Marks += by
	case !moves && slices.ContainsFunc(rs, Row.isShown):
		x.counts.Keys += by
	}
}

// isMark reports whether no partition has anything to show for a key. Until then a deletion must
// stay, or the record that it has beaten would come back.
func (rs rows) isMark(moves bool) bool {
	return !slices.ContainsFunc(rs, func(r Row) bool { return r.hasValue(moves) })
}

func (r Row) hasValue(moves bool) bool { return len(r.subjects) > 0 || !moves && !r.Deleted }

func (x *Index) rowsOf(key []byte) rows {
	rs, _ := x.spare[:0].decode(x.keys.Get(key), key)
	x.spare = rs
	return rs
}

// Has reports whether the index has a key, or its mark.
func (x *Index) Has(key []byte) bool { return x.keys.Get(key) != nil }

// Rank says whether a key's record in a partition now wins against its rivals, loses, or has none. deletes
// means that the record is a deletion.
func (x *Index) Rank(partition int32, key []byte, deletes bool) port.Rank {
	rs := x.rowsOf(key)
	own := rs.of(partition)
	shownElsewhere := func(r Row) bool { return r.Partition != partition && r.isShown() }
	switch {
	case deletes && slices.ContainsFunc(rs, shownElsewhere):
		return port.RankLoses
	case !deletes && own != nil && (own.lost || own.foreign): // the partition's log may have no deletion for it
		return port.RankLoses
	case len(rs) > 1:
		return port.RankWins
	}
	return port.RankAlone
}
