// Package mapping builds the keys of secondary indexes from the fields of records, as TIDEWIRE_SUBJECTS configures
// them.
package mapping

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// A Mapping derives a topic for clients from a Kafka topic. The derived topic has the same records, under keys that are
// built from their fields.
type Mapping struct {
	Name         string // Name is the topic's name for clients. Kafka has no topic with this name.
	Source       string
	template     string
	parts        []templatePart
	usesKey      bool // The template uses the Kafka key or a part of it.
	usesValue    bool // The template uses a field of the value.
	expandsArray bool // The template has [*], and builds a key for each array element.
	hasState     bool // The name has +state, so clients get current lists and deletions.
	// optional means that records may lack the fields. It changes no key, so Fingerprint leaves it out.
	optional bool
	// hasConditions means that AddCondition was called.
	hasConditions bool
	// explained counts the rows that Explain has seen, for SortWarnings.
	explained sharedKindCounts
	// met is the highest revision that has changed a key which the mapping has built.
	met port.HighestRevision
}

// A templatePart is either fixed text or a placeholder that refers to a part of the record.
type templatePart struct {
	text         string
	from         byte     // from is fromKey, fromHeader or fromValue, or zero for fixed text.
	header       string   // header is the header's name if from is fromHeader.
	path         []string // path has the field names, outermost first. It is nil unless the part is a field.
	expandsArray bool     // If set, path leads to an array, and elementPath to a field of each element.
	elementPath  []string
	// keySegment is N for ${key[N]}, and fields.NoSegment for other placeholders.
	keySegment int
	// normalizesNumbers means that equal numbers, such as 42 and 42.0, give the same key, just as they match the same
	// filter. It is false for ${value.id}, because released mappings of that form keep 42.0 as it is written.
	normalizesNumbers bool
	// direction is set if the part sorts the lists.
	direction fields.Direction
	name      string // name is the field as the template writes it, without the direction.
	seen      *fieldPresence
	// segment is the index of the segment that has this part in the mapping's keys.
	segment int
	// sortIndex is how many parts with a direction come before this one.
	sortIndex int
	// comparedWith says what the conditions of rules compare the part's segment with.
	comparedWith operands
}

const (
	fromKey    = 'k'
	fromHeader = 'h'
	fromValue  = 'v'
)

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// StateSuffix follows the name of a mapping that has a state.
const StateSuffix = "+state"

// optionalSuffix follows the name of a mapping in which unmapped records are expected.
const optionalSuffix = "+optional"

// IsOptional reports whether the mapping's name is followed by +optional.
func (m *Mapping) IsOptional() bool { return m.optional }

// ParseMapping parses a mapping such as `orders-by-customer=orders:${value.customerId}/${key}` or
// `my-orders+state=orders:${value.customerId}/${key}`.
func ParseMapping(text string) (*Mapping, error) {
	name, rest, ok := strings.Cut(text, "=")
	source, template, hasTemplate := strings.Cut(rest, ":")
	m := &Mapping{Name: strings.TrimSpace(name), Source: strings.TrimSpace(source)}
	if before, after, found := strings.Cut(m.Name, optionalSuffix); found && (after == "" || after == StateSuffix) {
		m.Name = before + after
		m.optional = true
	}
	m.Name, m.hasState = strings.CutSuffix(m.Name, StateSuffix)
	namesTwoTopics := topicName.MatchString(m.Name) && topicName.MatchString(m.Source) && m.Name != m.Source
	if !ok || !hasTemplate || !namesTwoTopics {
		return nil, errors.New("want name=topic:key, such as orders-by-customer=orders:${value.customerId}/${key}")
	}
	template = strings.TrimSpace(template)
	m.template = template
	if m.hasState && template != "${key}" && !strings.HasSuffix(template, "/${key}") {
		return nil, fmt.Errorf("%s%s: want a template that ends in /${key}. Otherwise two records could share a subject, and a change of one could delete the other", m.Name, StateSuffix)
	}
	at := 0
	for _, found := range fields.FindPlaceholders(template) {
		if found[0] > at {
			m.parts = append(m.parts, templatePart{text: template[at:found[0]]})
		} else if at > 0 { // Without a separator, 4 and 21 would give the same key as 42 and 1.
			return nil, fmt.Errorf("want a / before %s", template[found[0]:found[1]])
		}
		what := template[found[0]+2 : found[1]-1]
		at = found[1]
		part, err := parsePart(what)
		if err != nil {
			return nil, err
		}
		if part.expandsArray && m.expandsArray {
			return nil, errTwoArrays
		}
		m.usesKey, m.usesValue, m.expandsArray = m.usesKey || part.from == fromKey, m.usesValue || part.from == fromValue, m.expandsArray || part.expandsArray
		m.parts = append(m.parts, part)
	}
	if at == 0 {
		return nil, errors.New("the key uses no field of the record: want a key such as ${value.customerId}/${key}")
	}
	if at < len(template) {
		m.parts = append(m.parts, templatePart{text: template[at:]})
	}
	if m.isSorted() && !m.hasState {
		return nil, fmt.Errorf("only the lists of a state have an order: write %s%s=, and end the template in /${key}", m.Name, StateSuffix)
	}
	m.numberParts()
	return m, nil
}

// numberParts sets segment and sortIndex of each part.
func (m *Mapping) numberParts() {
	segment, sortIndex := 0, 0
	for i := range m.parts {
		p := &m.parts[i]
		p.segment, p.sortIndex = segment, sortIndex
		segment += strings.Count(p.text, "/")
		if p.isSorted() {
			sortIndex++
		}
	}
}

var errTwoArrays = errors.New("want [*] once in a key, as in ${value.members[*].id}")

// parsePart parses what is between the braces of a placeholder.
func parsePart(text string) (templatePart, error) {
	ref, err := fields.ParseRef(text)
	if err != nil {
		return templatePart{}, err
	}
	p := templatePart{name: ref.Text, keySegment: ref.KeySegment, direction: ref.Direction}
	switch ref.In {
	case fields.Header:
		p.from, p.header = fromHeader, ref.Path[0]
	case fields.Key:
		p.from, p.path = fromKey, ref.Path
	default:
		p.from, p.path = fromValue, ref.Path
		// ${due[asc]} and ${value.due[asc]} make the same keys, so they must have the same fingerprint.
		p.normalizesNumbers = !p.isSorted() && !strings.HasPrefix(text, "value.")
	}
	if i := slices.Index(p.path, fields.Each); i >= 0 {
		p.path, p.expandsArray, p.elementPath = p.path[:i], true, append([]string(nil), p.path[i+1:]...)
	}
	switch {
	case slices.Contains(p.elementPath, fields.Each):
		return p, errTwoArrays
	case p.isSorted() && p.expandsArray:
		return p, fmt.Errorf("${%s} would put a row into one list several times: sort by a field outside the array, as in ${members[*].id}/${updated%s}/${key}", text, p.direction)
	case p.isSorted():
		p.seen = new(fieldPresence)
	}
	return p, nil
}

// isKeySegment reports whether the part is one segment of the record's key, as in ${key[0]}.
func (p *templatePart) isKeySegment() bool {
	return p.from == fromKey && p.keySegment != fields.NoSegment
}

// Scale returns how many positions a mapped partition reserves for each Kafka record. A record needs one for each key
// that it may have. With a state it needs as many again, for the tombstones of its previous keys.
func (m *Mapping) Scale() ledger.Scale {
	scale := ledger.Scale(1)
	if m.expandsArray {
		scale = ledger.MaxKeys
	}
	if m.hasState {
		scale *= 2
	}
	return scale
}

// SourceKeyOf returns the Kafka key with which a key of a mapping with state ends. It skips one segment for each slash
// in the template, since no earlier placeholder can contain a slash.
func (m *Mapping) SourceKeyOf(subject []byte) []byte {
	for _, p := range m.parts {
		for range strings.Count(p.text, "/") {
			_, subject, _ = bytes.Cut(subject, []byte("/"))
		}
	}
	return subject
}

// Template returns the text from which keys are made, such as ${customerId}/${key}.
func (m *Mapping) Template() string { return m.template }

// HasState reports whether clients can get the state of the mapping's subjects.
func (m *Mapping) HasState() bool { return m.hasState }

// Uses reports whether a mapping's template uses the Kafka key, and whether it uses fields of the value.
func (m *Mapping) Uses() (keys, values bool) { return m.usesKey, m.usesValue }

// UsesHeader reports whether a mapping's template uses the header with this name.
func (m *Mapping) UsesHeader(name string) bool {
	return slices.ContainsFunc(m.parts, func(p templatePart) bool { return p.from == fromHeader && p.header == name })
}

// Fingerprint returns a text that two mappings share only if they build the same keys. Nodes of different releases
// compare its hash, so its format must not change. The format is the %#v form of the types as they were in the first
// release, including their names.
func (m *Mapping) Fingerprint() string {
	parts := make([]string, len(m.parts))
	for i, p := range m.parts {
		parts[i] = fmt.Sprintf("bridge.keyPart{text:%q, from:%#v, header:%q, path:%#v, each:%t, inner:%#v}", p.text, p.from, p.header, p.path, p.expandsArray, p.elementPath)
		if p.normalizesNumbers {
			parts[i] += " by value"
		}
		if p.isKeySegment() {
			parts[i] += fmt.Sprintf(" segment %d", p.keySegment)
		}
		parts[i] += string(p.direction)
	}
	return fmt.Sprintf("bridge.Mapping{Name:%q, Source:%q, parts:[]bridge.keyPart{%s}, keys:%t, values:%t, each:%t, state:%t}",
		m.Name, m.Source, strings.Join(parts, ", "), m.usesKey, m.usesValue, m.expandsArray, m.hasState)
}

// MetRevision returns the highest port.Revision that has changed a key which the mapping has built so far.
func (m *Mapping) MetRevision() port.Revision { return m.met.Load() }

// Revision returns a non-empty text if the mapping may build other keys than in release 01220a2f. Since that release, a
// path leads into JSON inside a string, and [*] no longer expands Debezium's placeholder. Callers hash the revision
// together with Fingerprint, so that older indexes are rebuilt.
func (m *Mapping) Revision() string {
	if slices.ContainsFunc(m.parts, func(p templatePart) bool { return p.expandsArray || len(p.path) > 1 }) {
		return "revision 1"
	}
	return ""
}
