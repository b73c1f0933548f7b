package keyindex

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
	"github.com/tidewire/tidewire/bridge/port"
)

// A Moment has some keys of an index as they were at one time, in all partitions. It needs no lock,
// and little memory until the index has changed much.
type Moment struct {
	keys  keytree.View
	parts []Part
}

// Look returns all keys with a prefix.
func (x *Index) Look(prefix []byte) *Moment {
	return &Moment{x.keys.View(prefix), slices.Clone(x.parts)}
}

// maxWithin is how many keys and marks LookWithin copies.
const maxWithin = 8192

// LookWithin returns at least the keys with a prefix that are in a range. If they are few, it returns no
// others, so that its cost does not depend on the keys around them.
func (x *Index) LookWithin(prefix []byte, within port.KeyRange) *Moment {
	if within.IsAll() {
		return x.Look(prefix)
	}
	from := slices.MaxFunc([][]byte{prefix, within.Low}, bytes.Compare)
	var keys [][]byte
	x.keys.Forward(from, func(key, _ []byte) bool {
		if !bytes.HasPrefix(key, prefix) || !within.Contains(key) {
			return false
		}
		keys = append(keys, slices.Clone(key))
		return len(keys) <= maxWithin
	})
	if len(keys) > maxWithin {
		return x.Look(prefix)
	}
	return x.LookUp(keys...)
}

// LookUp returns those of the given keys that the index has. The caller passes them sorted.
func (x *Index) LookUp(keys ...[]byte) *Moment {
	return &Moment{x.keys.ViewKeys(keys...), slices.Clone(x.parts)}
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
		x.spare, _ = x.spare[:0].decode(value, key)
		if i := slices.IndexFunc(x.spare, Row.isShown); i >= 0 {
			return f(key, &x.spare[i])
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
		f(key, slices.ContainsFunc(rs, Row.isShown))
	}
}

// Winner returns the row that decides a key in Kafka, or nil. It may be called during a walk.
func (x *Index) Winner(own []byte) *Row {
	tree := &x.keys
	if x.mapped {
		tree = &x.moves
	}
	rs, _ := rows(nil).decode(tree.Get(own), own)
	return rs.winner()
}

// Part describes a partition as it was.
func (m *Moment) Part(partition int32) Part {
	if int(partition) >= len(m.parts) {
		return Part{}
	}
	return m.parts[partition]
}

// A Query selects the rows of a partition that a reader lacks.
type Query struct {
	Partition int32
	From      port.Offset // the reader has the records before this offset
	Marks     port.Offset // the reader holds no key that was deleted before this offset
	// Resumed means that the reader may have got its records from another node, which read the partitions in
	// another order. The index must have all records that the other node had.
	Resumed bool
	Most    int           // as in port.StateQuery
	Within  port.KeyRange // the reader lacks no key beyond it
}

// Found counts what a query selects.
type Found struct {
	Rows int
	// Hidden means that a key is left out because another partition has its winner.
	Hidden bool
}

// A key counts once against Query.Most, and once more for every longKey bytes of its length.
const longKey = 256

// List calls each, which may be nil, with the rows that a query selects, in the order of their keys.
// A key is valid only during the call. The errors are port.ErrTooManyKeys, and
// port.ErrStateForgotten if rows cannot bring the reader up to date.
func (m *Moment) List(q Query, each func(key []byte, r Row)) (found Found, err error) {
	// Unchanged keys count too: with too many, the reader could not get their changes either.
	keys, marks := 0, 0
	var rs rows
	for key, value := range m.keys.All {
		if onlyElsewhere(value, q.Partition) {
			continue
		}
		rs, _ = rs[:0].decode(value, key)
		r := rs.of(q.Partition)
		if r == nil {
			continue
		}
		lacks := r.Offset >= q.From && (!r.Deleted || r.Offset >= q.Marks) && q.Within.Contains(key)
		switch {
		case lacks && (r.lost && q.Resumed || r.foreign && !r.lost):
			return found, port.ErrStateForgotten
		case r.lost:
			found.Hidden = found.Hidden || lacks
			continue
		case !r.Deleted:
			keys += 1 + len(key)/longKey
		case lacks:
			marks += 1 + len(key)/longKey
		}
		switch {
		case keys > q.Most:
			return found, port.ErrTooManyKeys
		case marks > q.Most:
			return found, port.ErrStateForgotten
		case lacks:
			found.Rows++
			if each != nil {
				each(key, *r)
			}
		}
	}
	return found, nil
}
