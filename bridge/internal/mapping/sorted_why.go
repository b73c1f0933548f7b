package mapping

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// A row that lacks a sort field stays in its list, so a misspelt name empties nothing: the list is just in
// the order of its keys. This file tells operators of that, and why a row is where it is.

// A sighting is what the records since the start have shown of one sort field. Any goroutine may use it.
type sighting struct {
	// found: a record has had the field. A null counts, because it shows that the name is right.
	found atomic.Bool
	why   atomic.Pointer[string] // what was wrong with the first record that lacked it
}

// note notes a record. why is called at most a few times.
func (s *sighting) note(found bool, why func() string) {
	switch {
	case s.found.Load(): // mostly only read, because all partitions share it
	case found:
		s.found.Store(true)
	case s.why.Load() == nil:
		text := why()
		s.why.Store(&text)
	}
}

// whyUnsorted says why the field of a part has no order in a record's key or value.
func (p *keyPart) whyUnsorted(root []byte) string {
	what := "value"
	if p.from == fromKey {
		what = "key"
	}
	switch found := fieldIn(root, p.path); {
	case found == nil:
		return "they lack it; " + instead(what, root, p.path)
	case found[0] == '{':
		return "it is an object: name one of its fields: " + list(fieldNames(found))
	}
	return "it is an array"
}

// SortWarnings names the sort fields that no record has had since the mapping was parsed.
func (m *Mapping) SortWarnings() (all []string) {
	for _, p := range m.parts {
		if !p.isSorted() || m.optional || p.seen.found.Load() {
			continue
		}
		if why := p.seen.why.Load(); why != nil {
			all = append(all, fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, but no record of %s has had a value there: %s. If that is normal, write %s after the mapping's name",
				m.Name, p.name, m.Source, *why, optionalMark))
		}
	}
	return all
}

// ExplainOrder says as what each sort field of a row counts. It is empty for other mappings and records.
func (m *Mapping) ExplainOrder(r port.Record) string {
	var all []string
	for _, p := range m.parts {
		if !p.isSorted() {
			continue
		}
		in := r.Value
		if p.from == fromKey {
			in = r.Key
		}
		segment, isRow := p.appendSorted(nil, fields.JSON(in), &r)
		if !isRow {
			return ""
		}
		all = append(all, fmt.Sprintf("%s%s %s", p.name, p.direction, p.direction.Describe(segment)))
	}
	return strings.Join(all, ", ")
}
