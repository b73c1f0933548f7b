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
	// sourceKeys has the rows of each key in Kafka, with their subjects, if a mapping makes them.
	sourceKeys keytree.Tree
	mapped     bool
	progress   []Progress
	counts     Counts
	userBytes  bytesByUser
	onRemoval  func(key []byte) // see OnRemoval; may be nil

	changeLists []*changeList // the least recently used first
	listBytes   int64         // their bytes

	buffer      []byte // scratch space in which change encodes rows
	scratchRows rows
}

// A Progress says which records of a partition the index has. Offsets are those of the partition as
// clients see it.
type Progress struct {
	Next port.Offset `json:"Next"` // the index has all records before this offset
	// CompleteFrom is the offset from which on the index has got every record. Before it, the index has got only
	// what compaction had left, so it may lack marks.
	CompleteFrom port.Offset `json:"Begun"`
	// EvictedBefore is the offset from which on no mark was removed.
	EvictedBefore port.Offset `json:"Trimmed"`
}

// Counts say how many keys an index has.
type Counts struct {
	Keys              int // keys that have a value
	Tombstones        int // deleted keys, which Trim could remove
	Conflicts         int // keys with records in several partitions
	Tied              int // those of them whose timestamps do not say which record is the newest
	VisibleSourceKeys int // keys in Kafka that readers get, under however many subjects
}

// New returns an empty index. One for a mapping gets its records by Move, the other by Add.
func New(mapped bool) *Index { return &Index{mapped: mapped} }

// Counts returns how many keys there are.
func (x *Index) Counts() Counts { return x.counts }

// OnRemoval sets a function that is called with each key that readers no longer get. It must not keep the key
// or use the index.
func (x *Index) OnRemoval(f func(key []byte)) { x.onRemoval = f }

// Bytes returns how much memory the index uses.
func (x *Index) Bytes() int64 { return x.keys.Bytes() + x.sourceKeys.Bytes() + x.listBytes }

// Progress describes a partition.
func (x *Index) Progress(partition int32) Progress { return *x.progressOf(partition) }

func (x *Index) progressOf(partition int32) *Progress {
	for int(partition) >= len(x.progress) {
		x.progress = append(x.progress, Progress{})
	}
	return &x.progress[partition]
}

// Advance notes that the index has all records of a partition before an offset.
func (x *Index) Advance(partition int32, next port.Offset) {
	p := x.progressOf(partition)
	p.Next = max(p.Next, next)
}

// MarkIncomplete notes that the index may have missed records of a partition before an offset.
func (x *Index) MarkIncomplete(partition int32, at port.Offset) {
	p := x.progressOf(partition)
	p.CompleteFrom = max(p.CompleteFrom, at)
}

// accept reports whether a record is new, and moves the partition past it.
func (x *Index) accept(partition int32, r *port.Record) bool {
	p := x.progressOf(partition)
	if r.Offset < p.Next || r.Offset > maxOffset {
		return false
	}
	p.Next = r.Offset + 1
	return true
}

// Add adds a record under the key that clients know. If key is nil, the record only advances the partition.
// If upset is true, readers may hold something of the key that no record will replace.
func (x *Index) Add(partition int32, key []byte, r *port.Record) (invalidated bool) {
	if !x.accept(partition, r) || key == nil {
		return false
	}
	x.update(&x.keys, key, bucketOfRecord(r), func(rs rows) rows {
		rs, invalidated = rs.resolveConflict(Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil})
		return rs
	})
	return invalidated
}

// update replaces the rows of a key by what f returns. A new key is charged to the share by, and an existing
// key keeps its share. f must not call change.
func (x *Index) update(tree *keytree.Tree, key []byte, user userBucket, f func(rows) rows) {
	hasLists := len(x.changeLists) > 0 && tree == &x.keys
	var from location
	tree.Update(key, func(old []byte) []byte {
		rs, _ := x.scratchRows[:0].decode(old, key)
		if hasLists {
			from = rs.location()
		}
		keys := x.counts.Keys
		x.count(tree, rs, len(key)+len(old), -1)
		if len(rs) > 0 {
			user, rs[0].user = rs[0].user, noUser
		}
		rs = f(rs)
		if len(rs) > 0 {
			rs[0].user = user
		}
		x.buffer = rs.encode(x.buffer[:0], key)
		x.scratchRows = rs
		x.count(tree, rs, len(key)+len(x.buffer), 1)
		if x.counts.Keys < keys && x.onRemoval != nil {
			x.onRemoval(key)
		}
		return x.buffer
	})
	if hasLists {
		x.updateChangeLists(key, from, x.scratchRows.location())
	}
}

func (x *Index) count(tree *keytree.Tree, rs rows, bytes, sign int) {
	if len(rs) == 0 {
		return
	}
	x.userBytes[rs[0].user] += int64(sign * bytes)
	isSourceTree := tree == &x.sourceKeys
	if isSourceTree == x.mapped { // the tree has the keys in Kafka
		if len(rs) > 1 {
			x.counts.Conflicts += sign
		}
		if rs.isTied() {
			x.counts.Tied += sign
		}
		if winner := rs.winner(); winner != nil && winner.hasValue(isSourceTree) {
			x.counts.VisibleSourceKeys += sign
		}
	}
	switch {
	case rs.isTombstone(isSourceTree):
		x.counts.Tombstones += sign
	case !isSourceTree && slices.ContainsFunc(rs, Row.isVisible):
		x.counts.Keys += sign
	}
}

// isTombstone reports whether no partition has anything to show for a key. Until then a deletion must
// stay, or the record that it has beaten would come back.
func (rs rows) isTombstone(isSourceTree bool) bool {
	return !slices.ContainsFunc(rs, func(r Row) bool { return r.hasValue(isSourceTree) })
}

func (r Row) hasValue(isSourceTree bool) bool {
	return len(r.subjects) > 0 || !isSourceTree && !r.Deleted
}

func (x *Index) rowsOf(key []byte) rows {
	rs, _ := x.scratchRows[:0].decode(x.keys.Get(key), key)
	x.scratchRows = rs
	return rs
}

// Has reports whether the index has a key, or its mark.
func (x *Index) Has(key []byte) bool { return x.keys.Get(key) != nil }

// Rank says whether a key's record in a partition now wins against its rivals, loses, or has none. deletes
// means that the record is a deletion.
func (x *Index) Rank(partition int32, key []byte, deletes bool) port.Rank {
	rs := x.rowsOf(key)
	own := rs.inPartition(partition)
	visibleElsewhere := func(r Row) bool { return r.Partition != partition && r.isVisible() }
	switch {
	case deletes && slices.ContainsFunc(rs, visibleElsewhere):
		return port.RankLoses
	case !deletes && own != nil && (own.lost || own.crossPartition): // the partition's log may have no deletion for it
		return port.RankLoses
	case len(rs) > 1:
		return port.RankWins
	}
	return port.RankAlone
}
