package filter

import (
	"bytes"
	"hash/maphash"
	"slices"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// Logs and traces have fields with dots in their names, as in {"log.level":"error"}. Such a name counts as the path
// that it spells. If a record also has that path as nested objects, they take precedence.

// dottedAt returns the index in Fields of the path that a name with dots spells below parent, or 0.
func (fs *Fields) dottedAt(parent int32, name []byte) int32 {
	if bytes.IndexByte(name, '.') < 0 {
		return 0
	}
	for part := range bytes.SplitSeq(name, []byte(".")) {
		parent = fs.child(parent, under(fs.names[parent].hash, maphash.Bytes(seed, part)), part)
		if parent == 0 {
			break
		}
	}
	return parent
}

// readDotted reads the fields of an object whose names have dots, after all its other fields.
func (r *Record) readDotted(parent int32, object []byte) {
	values := make(map[int32][]byte)
	places := make([]int32, 0, 8)
	_ = jsontext.EachField(object, func(quoted, value []byte) error {
		r.name, _ = jsontext.AppendUnquoted(r.name[:0], quoted)
		at := r.fields.dottedAt(parent, r.name)
		if at == 0 {
			return nil
		}
		if values[at] == nil {
			places = append(places, at)
		}
		values[at] = value
		return nil
	})
	slices.Sort(places) // A name has a lower index than those below it, so the order in the record does not matter.
	for _, at := range places {
		nested := r.slots[at]
		r.within(at, values[at])
		if nested.end != 0 {
			r.slots[at] = nested
		}
	}
}
