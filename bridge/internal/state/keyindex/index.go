// Package keyindex is an in-memory index from each key of a topic to the partition and offset of its newest record. It
// is deterministic: it has no clock, no lock and no goroutine.
//
// A key may have conflicting records in several partitions, because producers partition differently or partitions were
// added. The index keeps a Row for each such partition, and resolves the conflict by last-write-wins: the later
// timestamp wins, then a deletion, then the higher partition number. Clients apply the same rule. The result does not
// depend on the order in which the partitions are read.
//
// A deleted key stays in the index as a tombstone, so that a reader that resumes learns of the deletion.
//
// The index of a mapping is keyed by subject, which the mapping derives from a record. There, "source key" means the
// key that the record has in Kafka.
package keyindex

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// An Index has the keys of a topic, or the subjects of a mapping. The caller must add the records of each partition in
// offset order.
type Index struct {
	keys keytree.Tree // keys maps each key that clients see to its encoded rows.
	// sourceKeys is used only in a mapping's index. It maps each source key to its rows, which list the subjects that
	// the mapping has derived from the record.
	sourceKeys keytree.Tree
	mapped     bool
	progress   []Progress
	counts     Counts
	tagged     map[Tag]int // tagged counts the visible keys of each tag other than zero.
	userBytes  bytesByUser
	onRemoval  func(key []byte, tag Tag) // OnRemoval sets this callback. It may be nil.

	changeLists []*changeList // The least recently used list comes first.
	listBytes   int64         // listBytes is the memory of all change lists.

	buffer      []byte // update encodes rows into this scratch buffer.
	scratchRows rows
}

// Progress says which records of a partition the index has seen. In a mapping's index the offsets are those of the
// mapped partition, which has several for each offset in Kafka.
type Progress struct {
	Next port.Offset `json:"Next"` // The index has seen all records before Next.
	// CompleteFrom is the offset from which the index has seen every record that was ever written. Before that offset
	// it has seen only what Kafka's log compaction had left, so it may lack tombstones.
	CompleteFrom port.Offset `json:"Begun"`
	// EvictedBefore is the offset after the newest tombstone that was evicted. All later tombstones are still there.
	EvictedBefore port.Offset `json:"Trimmed"`
}

// Counts say how many keys an index has.
type Counts struct {
	Keys              int // Keys counts the keys that have a value.
	Tombstones        int // Tombstones counts the deleted keys, which EvictTombstone can remove.
	Conflicts         int // Conflicts counts the keys that have records in several partitions.
	TiedConflicts     int // Tied counts the conflicts in which a losing value has the winner's timestamp.
	VisibleSourceKeys int // VisibleSourceKeys counts the source keys that readers get under at least one subject.
}

// New returns an empty index. If mapped is true, it is a mapping's index and gets its records through AddMapped.
// Otherwise it gets them through Add.
func New(mapped bool) *Index { return &Index{mapped: mapped} }

// Counts returns how many keys there are.
func (x *Index) Counts() Counts { return x.counts }

// OnRemoval sets a callback for each key that stops being visible to readers, or gets another tag. The callback gets
// the tag that the key had. It must not keep the key or use the index.
func (x *Index) OnRemoval(f func(key []byte, tag Tag)) { x.onRemoval = f }

// Bytes returns how much memory the index uses.
func (x *Index) Bytes() int64 { return x.keys.Bytes() + x.sourceKeys.Bytes() + x.listBytes }

// Progress returns which records of a partition the index has seen.
func (x *Index) Progress(partition int32) Progress { return *x.progressOf(partition) }

func (x *Index) progressOf(partition int32) *Progress {
	for int(partition) >= len(x.progress) {
		x.progress = append(x.progress, Progress{})
	}
	return &x.progress[partition]
}

// Advance records that the index has seen all records of a partition before the offset next.
func (x *Index) Advance(partition int32, next port.Offset) {
	p := x.progressOf(partition)
	p.Next = max(p.Next, next)
}

// MarkIncomplete records that the index may have missed records of a partition before an offset. See
// Progress.CompleteFrom.
func (x *Index) MarkIncomplete(partition int32, at port.Offset) {
	p := x.progressOf(partition)
	p.CompleteFrom = max(p.CompleteFrom, at)
}

// accept reports whether the index has not seen a record yet, and if so advances the partition past it.
func (x *Index) accept(partition int32, r *port.Record) bool {
	p := x.progressOf(partition)
	if r.Offset < p.Next || r.Offset > maxOffset {
		return false
	}
	p.Next = r.Offset + 1
	return true
}

// Add indexes a record under key, which is the record's key as clients see it. If key is nil, the record only advances
// the partition.
//
// invalidated means that readers may have a version of the key that no later record will correct, so they must resync.
// See resolveConflict.
func (x *Index) Add(partition int32, key []byte, r *port.Record) (invalidated bool) {
	if !x.accept(partition, r) || key == nil {
		return false
	}
	x.update(&x.keys, key, userBucketOfRecord(r), func(rs rows) rows {
		rs, invalidated = rs.resolveConflict(Row{Partition: partition, Offset: r.Offset, Time: r.Timestamp, Deleted: r.Value == nil})
		return rs
	})
	return invalidated
}

// update replaces the rows of a key by the result of f, and keeps the counters and change lists current. The memory of
// a new key is charged to user, while an existing key stays charged to the user who added it. f must not call update.
func (x *Index) update(tree *keytree.Tree, key []byte, user userBucket, f func(rows) rows) {
	hasLists := len(x.changeLists) > 0 && tree == &x.keys
	var from location
	tree.Update(key, func(old []byte) []byte {
		rs, _ := x.scratchRows[:0].decode(old, key)
		if hasLists {
			from = rs.location()
		}
		keys, tag := x.counts.Keys, rs.visibleTag()
		x.updateCounts(tree, rs, len(key)+len(old), -1)
		if len(rs) > 0 {
			user, rs[0].user = rs[0].user, noUser
		}
		rs = f(rs)
		if len(rs) > 0 {
			rs[0].user = user
		}
		x.buffer = rs.encode(x.buffer[:0], key)
		x.scratchRows = rs
		x.updateCounts(tree, rs, len(key)+len(x.buffer), 1)
		isRetagged := x.counts.Keys == keys && rs.visibleTag() != tag
		if (x.counts.Keys < keys || isRetagged) && x.onRemoval != nil {
			x.onRemoval(key, tag)
		}
		return x.buffer
	})
	if hasLists {
		x.updateChangeLists(key, from, x.scratchRows.location())
	}
}

// updateCounts adds one key to the counters if sign is 1, and subtracts it if sign is -1. bytes is the size of the key
// and its rows.
func (x *Index) updateCounts(tree *keytree.Tree, rs rows, bytes, sign int) {
	if len(rs) == 0 {
		return
	}
	x.userBytes[rs[0].user] += int64(sign * bytes)
	isSourceTree := tree == &x.sourceKeys
	if isSourceTree == x.mapped { // This tree is the one that is keyed as in Kafka.
		if len(rs) > 1 {
			x.counts.Conflicts += sign
		}
		if rs.isTied() {
			x.counts.TiedConflicts += sign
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
		x.countTag(rs.visibleTag(), sign)
	}
}

// isTombstone reports whether the key has no value in any partition. Only then may it be evicted: while a losing value
// exists, the deletion that beats it must stay, or that value would reappear.
func (rs rows) isTombstone(isSourceTree bool) bool {
	return !slices.ContainsFunc(rs, func(r Row) bool { return r.hasValue(isSourceTree) })
}

// hasValue reports whether a row has something to show to readers. In the tree of source keys, that takes at least one
// subject.
func (r Row) hasValue(isSourceTree bool) bool {
	return len(r.subjects) > 0 || !isSourceTree && !r.Deleted
}

func (x *Index) rowsOf(key []byte) rows {
	rs, _ := x.scratchRows[:0].decode(x.keys.Get(key), key)
	x.scratchRows = rs
	return rs
}

// Has reports whether the index has a key, either with a value or as a tombstone.
func (x *Index) Has(key []byte) bool { return x.keys.Get(key) != nil }

// Rank says whether a key's record in a partition currently wins against the key's records in other partitions, loses
// against them, or has no conflict. deletes means that the record is a deletion.
func (x *Index) Rank(partition int32, key []byte, deletes bool) port.Rank {
	rs := x.rowsOf(key)
	own := rs.inPartition(partition)
	visibleElsewhere := func(r Row) bool { return r.Partition != partition && r.isVisible() }
	switch {
	case deletes && slices.ContainsFunc(rs, visibleElsewhere):
		return port.RankLoses
	case !deletes && own != nil && (own.lostConflict || own.crossPartition):
		// The value must not be delivered, because this partition may never deliver a deletion for it.
		return port.RankLoses
	case len(rs) > 1:
		return port.RankWins
	}
	return port.RankAlone
}
