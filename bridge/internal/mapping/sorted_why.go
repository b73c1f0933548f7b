package mapping

import (
	"cmp"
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

// SortWarnings returns the result of Warnings for the rows that Explain has seen.
func (m *Mapping) SortWarnings() []string { return Warnings(m, m.explained.snapshot()) }

// Warnings says which fields of a mapping do not sort, or do not work in rules, as the operator probably expects.
// rows has the number of rows for each combination of kinds. Only the numbers in a warning change while its cause lasts.
func Warnings(m *Mapping, rows map[Kinds]int) (all []string) {
	add := func(warning string) {
		if warning != "" {
			all = append(all, warning)
		}
	}
	for i := range m.parts {
		p := &m.parts[i]
		counts := countKinds(rows, p.sortIndex)
		add(m.conditionWarning(p, counts))
		if p.isSorted() {
			add(cmp.Or(m.neverSeenWarning(p), m.noOrderWarning(p, counts)))
			add(m.mixedKindsWarning(p, counts))
		}
	}
	return all
}

// neverSeenWarning warns of a sort field that no record has had since the mapping was parsed.
func (m *Mapping) neverSeenWarning(p *keyPart) string {
	why := p.seen.why.Load()
	if m.optional || p.seen.found.Load() || why == nil {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, but no record of %s has had a value there: %s. If that is normal, write %s after the mapping's name",
		m.Name, p.name, m.Source, *why, optionalMark)
}

// noOrderWarning warns of rows that come last although their sort field has a value.
func (m *Mapping) noOrderWarning(p *keyPart, counts kindCounts) string {
	found := counts.only(func(k fields.Kind) bool {
		return k == fields.KindArray || k == fields.KindObject || k == fields.KindPlaceholder
	})
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, but some values have no order and come last: it is %s. %s", m.Name, p.name, found, found.remedies(p))
}

// mixedKindsWarning warns of a sort field whose rows are grouped by their kinds before they are sorted by their values.
func (m *Mapping) mixedKindsWarning(p *keyPart, counts kindCounts) string {
	found := counts.only(fields.Kind.HasOrder).byBase()
	distinct := len(found)
	if found[fields.KindNonFinite] > 0 && found[fields.KindNumber]+found[fields.KindMoment] > 0 {
		distinct-- // Infinity is a normal value among numbers and among times.
	}
	if distinct < 2 {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, which has values of several kinds, and each kind sorts by itself: it is %s. "+
		"Write ${%[2]s%[4]s} to compare all of them as text, or let the producer write one kind", m.Name, p.name, found, p.direction.AsText())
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
		_, kind := p.appendSorted(nil, fields.JSON(in), &r)
		if kind == fields.KindUnknown {
			return ""
		}
		text := fmt.Sprintf("%s%s is %s", p.name, p.direction, kind)
		if !kind.HasOrder() {
			text += " and comes last"
		}
		if p.comparedWith != 0 && !kind.IsExact() {
			text += " (no rule matches this segment)"
		}
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}
