package mapping

import (
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// A row that lacks a sort field stays in its list, so a misspelt name has no obvious symptom: the list is merely in the
// order of the Kafka keys. This file builds the warnings about such mistakes, and explains a row's place in its list.

// A fieldPresence tracks whether any record since the node's start has had a sort field. It is safe for concurrent use.
type fieldPresence struct {
	// found means that a record has had the field. A null counts, because it shows that the name is right.
	found atomic.Bool
	why   atomic.Pointer[string] // why describes the first record that lacked the field.
}

// observe notes whether a record has the field. It calls why, which is slow, only until one description is stored.
func (s *fieldPresence) observe(found bool, why func() string) {
	switch {
	case s.found.Load(): // All partitions share the flag, so the common case avoids a write.
	case found:
		s.found.Store(true)
	case s.why.Load() == nil:
		text := why()
		s.why.Store(&text)
	}
}

// describeUnsortable says whether a part's field is missing, an object or an array in root, which is a record's key or
// value.
func (p *templatePart) describeUnsortable(root []byte) string {
	what := "value"
	if p.from == fromKey {
		what = "key"
	}
	switch found := lookupField(root, p.path); {
	case found == nil:
		return "they lack it; " + describeMissingField(what, root, p.path)
	case found[0] == '{':
		return "it is an object: name one of its fields: " + quoteNames(fieldNames(found))
	}
	return "it is an array"
}

// SortWarnings returns the result of Warnings for the rows that Explain has seen.
func (m *Mapping) SortWarnings() (messages []string) {
	for _, w := range m.Warnings(m.explained.snapshot()) {
		messages = append(messages, w.Message)
	}
	return messages
}

// Warnings says which fields of a mapping do not sort, or do not work in rules, as the operator probably expects.
// rows has the number of rows for each combination of kinds. Only the numbers in a warning change while its cause lasts.
func (m *Mapping) Warnings(rows map[Kinds]int) (all []port.TopicWarning) {
	for i := range m.parts {
		add := func(key, message string) {
			if message != "" {
				all = append(all, port.TopicWarning{Topic: m.Name, Key: fmt.Sprintf("%s in part %d", key, i), Message: message})
			}
		}
		p := &m.parts[i]
		counts := countKinds(rows, p.sortIndex)
		add("condition", m.conditionWarning(p, counts))
		if p.isSorted() {
			add("no order", cmp.Or(m.neverSeenWarning(p), m.noOrderWarning(p, counts)))
			add("mixed kinds", m.mixedKindsWarning(p, counts))
		}
	}
	return all
}

// neverSeenWarning warns of a sort field that no record has had since the mapping was parsed.
func (m *Mapping) neverSeenWarning(p *templatePart) string {
	why := p.seen.why.Load()
	if m.optional || p.seen.found.Load() || why == nil {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, but no record of %s has had a value there: %s. If that is normal, write %s after the mapping's name",
		m.Name, p.name, m.Source, *why, optionalSuffix)
}

// noOrderWarning warns of rows that come last although their sort field has a value.
func (m *Mapping) noOrderWarning(p *templatePart, counts kindCounts) string {
	found := counts.only(func(k fields.Kind) bool {
		return k == fields.KindArray || k == fields.KindObject || k == fields.KindPlaceholder
	})
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, but some values have no order and come last: it is %s. %s", m.Name, p.name, found, found.remedies(p))
}

// mixedKindsWarning warns of a sort field whose rows are grouped by their kinds before they are sorted by their values.
func (m *Mapping) mixedKindsWarning(p *templatePart, counts kindCounts) string {
	found := counts.only(fields.Kind.HasOrder).byBase()
	distinct := len(found)
	if found[fields.KindNonFinite] > 0 && found[fields.KindNumber]+found[fields.KindTimestamp] > 0 {
		distinct-- // Infinity is a normal value among numbers and among times.
	}
	if distinct < 2 {
		return ""
	}
	return fmt.Sprintf("TIDEWIRE_SUBJECTS sorts %s by %s, which has values of several kinds, and each kind sorts by itself: it is %s. "+
		"Write ${%[2]s%[4]s} to compare all of them as text, or let the producer write one kind", m.Name, p.name, found, p.direction.AsText())
}

// ExplainOrder describes the kind of value in each sort field of a row. The result is empty if the mapping is not
// sorted or the record is not a row.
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
