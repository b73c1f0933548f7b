package mapping

import (
	"bytes"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/tidewire/tidewire/internal/fields"
)

// The conditions of rules compare the segments of a mapping's keys. A segment with a direction is made for sorting,
// and different values can make the same one: null, a missing field and an array all make "null", and a long text is
// truncated. Lists and page tokens depend on these keys, so they cannot change. Instead, an index stores the kinds
// of each row, and rules get a copy of the key in which each segment that does not identify its value is empty. No
// condition matches an empty segment.

// operands is a set of the things that conditions compare a segment with.
type operands uint8

const (
	operandNull    operands = 1 << iota // the fixed text null
	operandLiteral                      // any other fixed text
	operandName                         // a name such as {team}
	operandClaim                        // a claim such as ${sub}
)

// conditionSegment matches one segment of a condition with its leading slash. The name of a claim may contain slashes.
var conditionSegment = regexp.MustCompile(`/(\$\{[^}]*\}|[^/]*)`)

// AddCondition tells the mapping that a rule has this condition on its keys, such as /seats/${sub}/{team}/null/*.
// The mapping then warns of rows that the condition cannot match. Call it before the mapping is used.
func (m *Mapping) AddCondition(condition string) {
	m.hasConditions = true
	segments := conditionSegment.FindAllStringSubmatch(strings.TrimSuffix(condition, "/*"), -1)
	for i := range m.parts {
		p := &m.parts[i]
		at := p.segment + 1 // The first segment of a condition is the mapping's name.
		if p.from != 0 && at < len(segments) {
			p.comparedWith |= operandOf(segments[at][1])
		}
	}
}

func operandOf(segment string) operands {
	text, _ := url.PathUnescape(segment)
	switch {
	case strings.HasPrefix(segment, "${"):
		return operandClaim
	case strings.HasPrefix(segment, "{"):
		return operandName
	case text == fields.NullSegment:
		return operandNull
	}
	return operandLiteral
}

// KeyForRules returns a key of the mapping as rules must see it. kinds are those of the key's row. The result is key
// itself unless a segment is hidden.
func (m *Mapping) KeyForRules(key []byte, kinds Kinds) []byte {
	var segments [][]byte
	for i := range m.parts {
		p := &m.parts[i]
		if !p.isHiddenFromRules(key, kinds) {
			continue
		}
		if segments == nil {
			segments = bytes.Split(key, []byte("/"))
		}
		if p.segment < len(segments) {
			segments[p.segment] = nil
		}
	}
	if segments == nil {
		return key
	}
	return bytes.Join(segments, []byte("/"))
}

// isHiddenFromRules reports whether no condition may match the part's segment in a key.
func (p *templatePart) isHiddenFromRules(key []byte, kinds Kinds) bool {
	if !p.isSorted() {
		return p.expectsNullWithoutDirection() && string(fields.KeySegment(key, p.segment)) == fields.NullSegment
	}
	kind := kinds.at(p.sortIndex)
	switch {
	case p.isComparedWith(operandClaim): // A user who is called "b" would match every row that has true.
		return true
	case kind == fields.KindNull: // As in SQL, a null does not equal the value of a name.
		return p.isComparedWith(operandName)
	}
	return !kind.IsExact()
}

// expectsNullWithoutDirection reports whether a condition wants null from a field or header that has no direction.
// A null gives such a part no key, so only the text "null" could match.
func (p *templatePart) expectsNullWithoutDirection() bool {
	isKeyText := p.from == fromKey && p.path == nil
	return p.isComparedWith(operandNull) && !p.isSorted() && !isKeyText
}

// isComparedWith reports whether any condition compares the part's segment with an operand. All conditions see the
// same key, so a segment that must be hidden from one is hidden from all.
func (p *templatePart) isComparedWith(o operands) bool { return p.comparedWith&o != 0 }

// RulesNeedKinds reports whether rules on the mapping may compare a segment with a direction. If so, they cannot use an
// index that was saved without kinds.
func (m *Mapping) RulesNeedKinds() bool {
	for i := range m.parts {
		if p := &m.parts[i]; p.isSorted() && (p.comparedWith != 0 || !m.hasConditions) {
			return true
		}
	}
	return false
}

// conditionWarning warns of a part whose segment a condition compares, but cannot match in some or all rows.
func (m *Mapping) conditionWarning(p *templatePart, counts kindCounts) string {
	switch {
	case p.expectsNullWithoutDirection():
		return fmt.Sprintf("a rule wants null for %s in %s and allows nobody, because a null makes a segment only in a field with a direction. "+
			"Write ${%[1]s[asc]} in TIDEWIRE_SUBJECTS", p.name, m.Name)
	case !p.isSorted() || p.comparedWith == 0:
		return ""
	case p.isComparedWith(operandNull) && p.isComparedWith(operandName):
		return fmt.Sprintf("a rule wants null for %s in %s and allows nobody, because another condition compares that segment with a name, "+
			"which no null may match. Give one of the two conditions a mapping of its own", p.name, m.Name)
	case p.isComparedWith(operandClaim):
		return fmt.Sprintf("a rule compares a claim with %s in %s, so no condition matches that segment: a direction encodes the value. "+
			"Write ${%[1]s} in TIDEWIRE_SUBJECTS", p.name, m.Name)
	}
	found := counts.only(func(k fields.Kind) bool {
		isPlainlyNotNull := p.comparedWith == operandNull && k.HasOrder()
		return !k.IsExact() && !isPlainlyNotNull
	})
	if len(found) == 0 {
		return ""
	}
	why := "a rule matches only values that their segment identifies"
	if p.comparedWith == operandNull {
		why = "only a JSON null matches null in a rule"
	}
	return fmt.Sprintf("some rows of %s give no permission, because %s: %s is %s. %s", m.Name, why, p.name, found, found.remedies(p))
}
