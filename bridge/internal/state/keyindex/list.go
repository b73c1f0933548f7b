package keyindex

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// A View has some keys of an index as they were at one time, in all partitions. It needs no lock,
// and little memory until the index has changed much.
type View struct {
	keys     keytree.View
	progress []Progress
}

// ViewPrefix returns all keys with a prefix.
func (x *Index) ViewPrefix(prefix []byte) *View {
	return &View{x.keys.View(prefix), slices.Clone(x.progress)}
}

// maxRangeKeys is how many keys and marks ViewRange copies.
const maxRangeKeys = 8192

// ViewRange returns at least the keys with a prefix that are in a range. If they are few, it returns no
// others, so that its cost does not depend on the keys around them.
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

// ViewKeys returns those of the given keys that the index has. The caller passes them sorted.
func (x *Index) ViewKeys(keys ...[]byte) *View {
	return &View{x.keys.ViewKeys(keys...), slices.Clone(x.progress)}
}

// Walk calls f with each key >= from in ascending order, until f returns false. With backward it visits the
// keys < from in descending order. A nil from selects all keys. r is the row that readers get, or nil if the
// key is gone. key and r are valid only during the call.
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

// Each calls f with a key if the index has it or its mark, or in order with each such key that has a prefix,
// until f returns false. exists says whether readers get the key, which is valid only during the call.
func (x *Index) Each(key []byte, prefix bool, f func(key []byte, exists bool) bool) {
	if prefix {
		x.Walk(key, false, func(found []byte, r *Row) bool { return bytes.HasPrefix(found, key) && f(found, r != nil) })
	} else if rs := x.rowsOf(key); len(rs) > 0 {
		f(key, slices.ContainsFunc(rs, Row.isVisible))
	}
}

// Winner returns the row that decides a key in Kafka, or nil. It may be called during a walk.
func (x *Index) Winner(sourceKey []byte) *Row {
	tree := &x.keys
	if x.mapped {
		tree = &x.sourceKeys
	}
	rs, _ := rows(nil).decode(tree.Get(sourceKey), sourceKey)
	return rs.winner()
}

// Progress describes a partition as it was.
func (m *View) Progress(partition int32) Progress {
	if int(partition) >= len(m.progress) {
		return Progress{}
	}
	return m.progress[partition]
}

// A Query selects the rows of a partition that a reader lacks.
type Query struct {
	Partition      int32
	From           port.Offset // the reader has the records before this offset
	TombstonesFrom port.Offset // the reader holds no key that was deleted before this offset
	// Resumed means that the reader may have got its records from another node, which read the partitions in
	// another order. The index must have all records that the other node had.
	Resumed bool
	Limit   int           // as in port.StateQuery
	Within  port.KeyRange // the reader lacks no key beyond it
}

// ListResult counts what a query selects.
type ListResult struct {
	Rows int
	// Hidden means that a key is left out because another partition has its winner.
	Hidden bool
}

// A key counts once against Query.Most, and once more for every longKeyBytes bytes of its length.
const longKeyBytes = 256

// List calls each, which may be nil, with the rows that a query selects, in the order of their keys.
// A key is valid only during the call. The errors are port.ErrTooManyKeys, and
// port.ErrStateForgotten if rows cannot bring the reader up to date.
func (m *View) List(q Query, each func(key []byte, r Row)) (found ListResult, err error) {
	// Unchanged keys count too: with too many, the reader could not get their changes either.
	keys, tombstones := 0, 0
	var rs rows
	for key, value := range m.keys.All {
		if isOnlyInOtherPartition(value, q.Partition) {
			continue
		}
		rs, _ = rs[:0].decode(value, key)
		r := rs.inPartition(q.Partition)
		if r == nil {
			continue
		}
		isNeeded := r.Offset >= q.From && (!r.Deleted || r.Offset >= q.TombstonesFrom) && q.Within.Contains(key)
		switch {
		case isNeeded && (r.lost && q.Resumed || r.crossPartition && !r.lost):
			return found, port.ErrStateForgotten
		case r.lost:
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
