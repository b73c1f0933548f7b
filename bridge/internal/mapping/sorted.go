package mapping

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// Lists are in the order of their keys' bytes. A part with a direction, as in ${due[asc]}, becomes a
// segment whose bytes sort as the field's values do. Unlike other parts it never keeps a row out of its list.

// nearDirection finds what is probably meant as a direction.
var nearDirection = regexp.MustCompile(`(?i)\[\s*(asc|desc)[^\]]*\]`)

// parseSortedPart parses a placeholder in which nearDirection finds something.
func parseSortedPart(what string) (keyPart, error) {
	name := strings.TrimSpace(nearDirection.ReplaceAllString(what, ""))
	direction := fields.Direction("[" + strings.ToLower(nearDirection.FindStringSubmatch(what)[1]) + "]")
	if name == "" {
		return keyPart{}, fmt.Errorf("${%s}: want a field before the direction, as in ${due%s}", what, direction)
	}
	if what != name+string(direction) {
		return keyPart{}, fmt.Errorf("${%s}: write ${%s%s}. A direction is [asc] or [desc], once, at the end of the name; nulls always come last", what, name, direction)
	}
	p, err := parsePart(name)
	if err != nil {
		return p, err
	}
	if p.each {
		return p, fmt.Errorf("${%s} would put a row into one list several times: sort by a field outside the array, as in ${members[*].id}/${updated%s}/${key}", what, direction)
	}
	p.direction = direction
	p.name = name
	p.seen = new(sighting)
	p.byValue = false // ${due[asc]} and ${value.due[asc]} make the same keys
	return p, nil
}

func (p keyPart) isSorted() bool { return p.direction != "" }

// isSorted reports whether a part of the mapping has a direction.
func (m *Mapping) isSorted() bool { return slices.ContainsFunc(m.parts, keyPart.isSorted) }

// SortFields returns the names of the fields that have a direction, as the template writes them.
func (m *Mapping) SortFields() (names []string) {
	for _, p := range m.parts {
		if p.isSorted() {
			names = append(names, p.name)
		}
	}
	return names
}

// SortedKeys describes the keys of a mapping for its readers. m may be nil.
func SortedKeys(m *Mapping) (keys port.SortedKeys) {
	if m == nil || !m.isSorted() {
		return keys
	}
	for _, p := range m.parts {
		keys.KeyAt += strings.Count(p.text, "/")
		if p.each {
			keys.OnceFrom = keys.KeyAt + 1
		}
	}
	return keys
}

// appendSorted appends the segment of a part with a direction. in is the JSON of the record's key or value,
// if the part is a field of one. ok is false if the record is no row: a deletion, or not a JSON object.
func (p *keyPart) appendSorted(key, in []byte, r *port.Record) (_ []byte, ok bool) {
	switch {
	case r.Value == nil:
		return key, false
	case p.from == fromHeader:
		text := lastHeader(r.Headers, p.header)
		p.seen.note(len(text) > 0, func() string { return headerFault(p.header, r.Headers).Why() })
		if len(text) > 0 {
			return fields.AppendSortableText(key, text, p.direction), true
		}
		return append(key, fields.Last...), true
	case p.path == nil:
		return fields.AppendSortableText(key, r.Key, p.direction), len(r.Key) > 0
	}
	in = fields.Open(in)
	if len(in) == 0 || in[0] != '{' {
		return key, false
	}
	value := fields.Unwrap(fieldIn(in, p.path))
	p.seen.note(len(value) > 0 && value[0] != '{' && value[0] != '[', func() string { return p.whyUnsorted(in) })
	return fields.AppendSortable(key, value, p.direction), true
}
