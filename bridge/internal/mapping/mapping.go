// package mapping makes keys for clients from the fields of records (TIDEWIRE_SUBJECTS).
//
// Mapping is also a released type of package bridge. So what only the replica needs is a function
// here, not a method.
package mapping

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/fields"
)

// A Mapping makes a topic for clients from another topic: the same records, under keys that are
// built from their fields.
type Mapping struct {
	Name     string // the topic's name for clients; Kafka has no topic with this name
	Source   string
	template string
	parts    []keyPart
	keys     bool // it uses fields of the records' own keys
	values   bool // it uses fields of the values
	each     bool // it makes a key for each element of an array
	state    bool // clients get the state of its subjects, and learn what leaves them
	// optional means that records may lack the fields. It changes no key, so it is not in Fingerprint.
	optional bool
	// hasConditions means that AddCondition was called.
	hasConditions bool
	// explained counts the rows that Explain has seen, for SortWarnings.
	explained sharedKindCounts
}

// keyPart is a part of a key: a fixed text, or where to find the text in a record.
type keyPart struct {
	text   string
	from   byte     // fromKey, fromHeader or fromValue; zero: text
	header string   // the header's name
	path   []string // field names, the outermost first; nil for a whole key
	each   bool     // path leads to an array, and inner from each element to the text
	inner  []string
	// keySegment is N for ${key[N]}, and fields.NoSegment for other placeholders.
	keySegment int
	// byValue: equal numbers make the same key, as they fit the same filter. Released mappings, which
	// all write value. before a field, keep a number as it is written.
	byValue bool
	// direction is set if the part sorts the lists.
	direction fields.Direction
	name      string // as the template writes it, without the direction
	seen      *sighting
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

// StateMark follows the name of a mapping whose subjects have state.
const StateMark = "+state"

// optionalMark follows the name of a mapping in which some records are meant for nobody.
const optionalMark = "+optional"

// IsOptional reports whether the mapping's name is followed by +optional.
func IsOptional(m *Mapping) bool { return m.optional }

// ParseMapping reads a mapping such as `orders-by-customer=orders:${value.customerId}/${key}`, or
// `my-orders+state=orders:${value.customerId}/${key}`.
func ParseMapping(text string) (*Mapping, error) {
	name, rest, ok := strings.Cut(text, "=")
	source, template, also := strings.Cut(rest, ":")
	m := &Mapping{Name: strings.TrimSpace(name), Source: strings.TrimSpace(source)}
	if before, after, found := strings.Cut(m.Name, optionalMark); found && (after == "" || after == StateMark) {
		m.Name = before + after
		m.optional = true
	}
	m.Name, m.state = strings.CutSuffix(m.Name, StateMark)
	if !ok || !also || !topicName.MatchString(m.Name) || !topicName.MatchString(m.Source) || m.Name == m.Source {
		return nil, errors.New("want name=topic:key, such as orders-by-customer=orders:${value.customerId}/${key}")
	}
	template = strings.TrimSpace(template)
	m.template = template
	if m.state && template != "${key}" && !strings.HasSuffix(template, "/${key}") {
		return nil, fmt.Errorf("%s%s: want a template that ends in /${key}. Otherwise two records could share a subject, and a change of one could delete the other", m.Name, StateMark)
	}
	at := 0
	for _, found := range fields.FindPlaceholders(template) {
		if found[0] > at {
			m.parts = append(m.parts, keyPart{text: template[at:found[0]]})
		} else if at > 0 { // without it 4 and 21 would be the same key as 42 and 1
			return nil, fmt.Errorf("want a / before %s", template[found[0]:found[1]])
		}
		what := template[found[0]+2 : found[1]-1]
		at = found[1]
		part, err := parsePart(what)
		if err != nil {
			return nil, err
		}
		if part.each && m.each {
			return nil, errTwoArrays
		}
		m.keys, m.values, m.each = m.keys || part.from == fromKey, m.values || part.from == fromValue, m.each || part.each
		m.parts = append(m.parts, part)
	}
	if at == 0 {
		return nil, errors.New("the key uses no field of the record: want a key such as ${value.customerId}/${key}")
	}
	if at < len(template) {
		m.parts = append(m.parts, keyPart{text: template[at:]})
	}
	if m.isSorted() && !m.state {
		return nil, fmt.Errorf("only the lists of a state have an order: write %s%s=, and end the template in /${key}", m.Name, StateMark)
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
func parsePart(text string) (keyPart, error) {
	ref, err := fields.ParseRef(text)
	if err != nil {
		return keyPart{}, err
	}
	p := keyPart{name: ref.Text, keySegment: ref.KeySegment, direction: ref.Direction}
	switch ref.In {
	case fields.Header:
		p.from, p.header = fromHeader, ref.Path[0]
	case fields.Key:
		p.from, p.path = fromKey, ref.Path
	default:
		p.from, p.path = fromValue, ref.Path
		// ${due[asc]} and ${value.due[asc]} make the same keys, so they must have the same fingerprint.
		p.byValue = !p.isSorted() && !strings.HasPrefix(text, "value.")
	}
	if i := slices.Index(p.path, fields.Each); i >= 0 {
		p.path, p.each, p.inner = p.path[:i], true, append([]string(nil), p.path[i+1:]...)
	}
	switch {
	case slices.Contains(p.inner, fields.Each):
		return p, errTwoArrays
	case p.isSorted() && p.each:
		return p, fmt.Errorf("${%s} would put a row into one list several times: sort by a field outside the array, as in ${members[*].id}/${updated%s}/${key}", text, p.direction)
	case p.isSorted():
		p.seen = new(sighting)
	}
	return p, nil
}

// isKeySegment reports whether the part is one segment of the record's key, as in ${key[0]}.
func (p *keyPart) isKeySegment() bool { return p.from == fromKey && p.keySegment != fields.NoSegment }

// Scale returns how many positions a record has in the mapped partitions: one for each of its keys,
// and with state another one for each that it may leave.
func Scale(m *Mapping) ledger.Scale {
	scale := ledger.Scale(1)
	if m.each {
		scale = ledger.MaxKeys
	}
	if m.state {
		scale *= 2
	}
	return scale
}

// OwnKey returns the record's own key, with which the subjects of a mapping with state end. What is
// before it has no slashes but those of the mapping.
func OwnKey(m *Mapping, subject []byte) []byte {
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
func (m *Mapping) HasState() bool { return m.state }

// Uses reports whether a mapping uses the records' own keys, and fields of their values.
func Uses(m *Mapping) (keys, values bool) { return m.keys, m.values }

// Fingerprint returns a text that two mappings share only if they make the same keys. Nodes of
// different releases compare its hash, so it keeps the form that they have: Go's syntax for the
// types when they were in package bridge.
func Fingerprint(m *Mapping) string {
	parts := make([]string, len(m.parts))
	for i, p := range m.parts {
		parts[i] = fmt.Sprintf("bridge.keyPart{text:%q, from:%#v, header:%q, path:%#v, each:%t, inner:%#v}", p.text, p.from, p.header, p.path, p.each, p.inner)
		if p.byValue {
			parts[i] += " by value"
		}
		if p.isKeySegment() {
			parts[i] += fmt.Sprintf(" segment %d", p.keySegment)
		}
		parts[i] += string(p.direction)
	}
	return fmt.Sprintf("bridge.Mapping{Name:%q, Source:%q, parts:[]bridge.keyPart{%s}, keys:%t, values:%t, each:%t, state:%t}",
		m.Name, m.Source, strings.Join(parts, ", "), m.keys, m.values, m.each, m.state)
}

// Revision is not empty if the mapping makes other keys than it did in release 01220a2f: its names lead
// into JSON inside a text, and Debezium's placeholder is no array. It goes into hashes beside Fingerprint.
func Revision(m *Mapping) string {
	if slices.ContainsFunc(m.parts, func(p keyPart) bool { return p.each || len(p.path) > 1 }) {
		return "revision 1"
	}
	return ""
}
