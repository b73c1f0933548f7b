package keyindex

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// A View is an immutable snapshot of some keys of an index, across all partitions. It can be read without the
// index's lock. It shares memory with the index, so it costs little until the index has changed much.
type View struct {
	keys        keytree.View
	progress    []Progress
	partitioner partitioner
}

func (x *Index) viewOf(keys keytree.View) *View {
	return &View{keys: keys, progress: slices.Clone(x.progress), partitioner: partitioner{walk: keys.Iterator()}}
}

// ViewPrefix returns a snapshot of all keys with a prefix.
func (x *Index) ViewPrefix(prefix []byte) *View {
	return x.viewOf(x.keys.View(prefix))
}

// maxRangeKeys is the most keys, including tombstones, that ViewRange copies.
const maxRangeKeys = 8192

// ViewRange returns a snapshot that includes the keys with a prefix that lie in a range. If there are at most
// maxRangeKeys, it has only these, so that its cost does not depend on the keys outside the range. Otherwise it has all
// keys with the prefix.
func (x *Index) ViewRange(prefix []byte, within port.KeyRange) *View {
	if within.IsAll() {
		return x.ViewPrefix(prefix)
	}
	from := slices.MaxFunc([][]byte{prefix, within.Low}, bytes.Compare)
	var keys [][]byte
	x.keys.Forward(from, func(key, _ []byte) bool {
		if !bytes.HasPrefix(key, prefix) || !within.Contains(key) {
			return false
		}
		keys = append(keys, slices.Clone(key))
		return len(keys) <= maxRangeKeys
	})
	if len(keys) > maxRangeKeys {
		return x.ViewPrefix(prefix)
	}
	return x.ViewKeys(keys...)
}

// ViewKeys returns a snapshot of those of the given keys that the index has. The keys must be sorted.
func (x *Index) ViewKeys(keys ...[]byte) *View {
	return x.viewOf(x.keys.ViewKeys(keys...))
}

// Walk calls f with each key >= from in ascending order, until f returns false. With backward it visits the keys < from
// in descending order. A nil from selects all keys. r is the row that readers get, or nil if the key is deleted. key
// and r are valid only during the call.
func (x *Index) Walk(from []byte, backward bool, f func(key []byte, r *Row) bool) {
	walk := x.keys.Forward
	if backward {
		walk = x.keys.Backward
	}
	walk(from, func(key, value []byte) bool {
		x.scratchRows, _ = x.scratchRows[:0].decode(value, key)
		if i := slices.IndexFunc(x.scratchRows, Row.isVisible); i >= 0 {
			return f(key, &x.scratchRows[i])
		}
		return f(key, nil)
	})
}

// Each calls f for one key or, if prefix is true, for each key that begins with it, in order and until f returns false.
// Tombstones are included, with exists set to false. The key passed to f is valid only during the call.
func (x *Index) Each(key []byte, prefix bool, f func(key []byte, exists bool, tag Tag) bool) {
	if prefix {
		x.Walk(key, false, func(found []byte, r *Row) bool { return bytes.HasPrefix(found, key) && f(found, r != nil, r.tag()) })
	} else if rs := x.rowsOf(key); len(rs) > 0 {
		f(key, slices.ContainsFunc(rs, Row.isVisible), rs.visibleTag())
	}
}

// Winner returns the winning row of a source key, or nil if the index lacks the key. It may be called from within Walk
// and Each.
func (x *Index) Winner(sourceKey []byte) *Row {
	tree := &x.keys
	if x.mapped {
		tree = &x.sourceKeys
	}
	rs, _ := rows(nil).decode(tree.Get(sourceKey), sourceKey)
	return rs.winner()
}

// Progress returns the index's progress in a partition at the time of the snapshot.
func (m *View) Progress(partition int32) Progress {
	if int(partition) >= len(m.progress) {
		return Progress{}
	}
	return m.progress[partition]
}

// A Query selects the rows of one partition that a reader needs in order to be up to date.
type Query struct {
	Partition      int32
	From           port.Offset // The reader already has the records before From.
	TombstonesFrom port.Offset // The reader needs no tombstone before this offset.
	// Resumed means that the reader may have got its records from another node, which read the partitions in another
	// order. This index must have seen all records that the other node had seen.
	Resumed bool
	Limit   int           // Limit is the most keys that the view may have in the partition.
	Within  port.KeyRange // Only keys in this range are selected.
}

// A ListResult summarizes what a query has selected.
type ListResult struct {
	Rows int
	// Hidden means that a row was left out because a conflicting record in another partition wins.
	Hidden bool
}

// A key counts once against Query.Limit, and once more for every longKeyBytes of its length.
const longKeyBytes = 256

// List calls each, which may be nil, with the rows that a query selects, in key order. A key is valid only during the
// call. List returns port.ErrTooManyKeys if there are more keys than q.Limit, and port.ErrStateForgotten if the reader
// cannot be brought up to date incrementally and needs the whole state.
func (m *View) List(q Query, each func(key []byte, r Row)) (found ListResult, err error) {
	// Keys that have not changed count against the limit too, so that a resume fails wherever a first read would.
	keys, tombstones := 0, 0
	rs := make(rows, 0, 1)
	for key, value := range m.inPartition(q.Partition) {
		rs, _ = rs[:0].decode(value, key)
		r := rs.inPartition(q.Partition)
		isNeeded := r.Offset >= q.From && (!r.Deleted || r.Offset >= q.TombstonesFrom) && q.Within.Contains(key)
		switch {
		case isNeeded && (r.lostConflict && q.Resumed || r.crossPartition && !r.lostConflict):
			return found, port.ErrStateForgotten
		case r.lostConflict:
			found.Hidden = found.Hidden || isNeeded
			continue
		case !r.Deleted:
			keys += 1 + len(key)/longKeyBytes
		case isNeeded:
			tombstones += 1 + len(key)/longKeyBytes
		}
		switch {
		case keys > q.Limit:
			return found, port.ErrTooManyKeys
		case tombstones > q.Limit:
			return found, port.ErrStateForgotten
		case isNeeded:
			found.Rows++
			if each != nil {
				each(key, *r)
			}
		}
	}
	return found, nil
}
