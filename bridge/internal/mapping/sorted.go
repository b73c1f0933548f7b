package mapping

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// Lists are ordered by the bytes of their keys. A part with a direction, as in ${due[asc]}, becomes a segment whose
// bytes sort like the field's values. Unlike other fields, a sort field that is null or missing does not make the row
// unmapped.

func (p templatePart) isSorted() bool { return p.direction != "" }

// isSorted reports whether a part of the mapping has a direction.
func (m *Mapping) isSorted() bool { return slices.ContainsFunc(m.parts, templatePart.isSorted) }

// SortFields returns the names of the fields that have a direction, as the template writes them.
func (m *Mapping) SortFields() (names []string) {
	for _, p := range m.parts {
		if p.isSorted() {
			names = append(names, p.name)
		}
	}
	return names
}

// SortedKeys returns the layout of a sorted mapping's keys, which delivery needs to recognize a row that has moved. It
// returns the zero value if m is nil or not sorted.
func (m *Mapping) SortedKeys() (keys port.SortedKeys) {
	if m == nil || !m.isSorted() {
		return keys
	}
	for _, p := range m.parts {
		keys.KeyAt += strings.Count(p.text, "/")
		if p.expandsArray {
			keys.OnceFrom = keys.KeyAt + 1
		}
	}
	return keys
}

// appendSorted appends the segment of a part with a direction, and returns the kind of its value. in is the JSON of
// the record's key or value, if the part is a field of one. The kind is KindUnknown if the record is not a row,
// such as a deletion or a value that is not a JSON object.
func (p *templatePart) appendSorted(key, in []byte, r *port.Record) ([]byte, fields.Kind) {
	switch {
	case r.Value == nil:
		return key, fields.KindUnknown
	case p.from == fromHeader:
		text := lastHeader(r.Headers, p.header)
		p.seen.observe(len(text) > 0, func() string { return headerFault(p.header, r.Headers).Message() })
		if len(text) > 0 {
			return fields.AppendSortableText(key, text, p.direction)
		}
		return append(key, fields.NullSegment...), fields.KindMissing
	case p.path == nil:
		text := r.Key
		if p.isKeySegment() {
			text = fields.KeySegment(r.Key, p.keySegment)
		}
		if len(text) == 0 {
			return key, fields.KindUnknown
		}
		return fields.AppendSortableText(key, text, p.direction)
	}
	in = fields.Open(in)
	if len(in) == 0 || in[0] != '{' {
		return key, fields.KindUnknown
	}
	value := fields.Unwrap(lookupField(in, p.path))
	p.seen.observe(len(value) > 0 && value[0] != '{' && value[0] != '[', func() string { return p.describeUnsortable(in) })
	return fields.AppendSortable(key, value, p.direction)
}
