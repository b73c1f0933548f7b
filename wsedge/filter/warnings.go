package filter

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// This file finds conditions that are valid, but probably do not mean what their author thinks.
//
// A correct filter may match nothing yet, and may name a field that few records have. So the absence of a field or a value
// is never a reason to warn. A warning needs a spelling that no data has, or a record that shows what was meant.

const maxWarnings = 4

// A suspect is a condition that is written as in another query language. A record may show that it is meant literally.
type suspect struct {
	key     string // as in Node.Key
	ofValue bool   // Its value is suspect, not its name. So a record must match it, not only have the field.
	warning string
	// isMistake looks for the evidence in a sample. It is nil if the spelling is evidence enough.
	isMistake func(*sample) bool
}

var (
	// pathRoot matches the roots of JSONPath. Those of envelopeRoot are also common names of fields, as in CloudEvents.
	pathRoot     = regexp.MustCompile(`^[$@]\.((data|payload|body|msg|record)\.)*`)
	envelopeRoot = regexp.MustCompile(`^((data|payload|body|msg|record)\.)+`)
	// foreignValue matches a wildcard, a regular expression, the start of a list, quotes of another kind, and a placeholder.
	foreignValue = regexp.MustCompile(`^%.+%$|^/\^.*/$|^/.*\$/$|^[(\[{][^)\]}]*$|^\x60|^\$?\{[a-zA-Z_.]+\}$|^undefined$`)
	// alternatives separates what may be several values, or one such as "Trick or Treat".
	alternatives = regexp.MustCompile(`(?i) or |;`)
	// constant matches what is more likely a value than the name of a field.
	constant = regexp.MustCompile(`^[A-Z][A-Z0-9_]*$`)
)

// suspectOf examines a condition, given its name as it was written, its values without quotes, and the one before it.
func suspectOf(name string, unquoted []string, n, before *Node) suspect {
	s := suspect{key: n.Key}
	root := pathRoot.FindString(name)
	if root == "" {
		root = envelopeRoot.FindString(name)
	}
	switch {
	case root != "":
		s.warning = fmt.Sprintf("The filter looks for a field %s within the value, where all names start: write %s, or %s if the value has such a field.",
			show(strings.TrimSuffix(root, ".")), brief(name[len(root):]), brief(n.Key))
		if !pathRoot.MatchString(name) {
			first, _, _ := strings.Cut(root, ".")
			s.isMistake = func(in *sample) bool {
				return in.shape().has("value."+name[len(root):]) && !in.shape().has("value."+first)
			}
		}
	case n.Compare == "ex" && strings.ContainsAny(name, "=<>"):
		s.warning = fmt.Sprintf("The filter looks for a field that is called %s: remove the quotes around the condition.", show(name))
	case n.Compare == "ex" && name != n.Key && len(before.Values) > 0:
		sign := "="
		if before.Compare == "nin" {
			sign = "!="
		}
		s.warning = fmt.Sprintf(`A comma in a filter means "and", so records must have a field %s: write %s for alternatives, or %s if you mean that field.`,
			show(name), brief(nameText(before.Key)+sign+valueText(before.Values[0])+"|"+valueText(name)), brief(n.Key))
		if !constant.MatchString(name) || constant.MatchString(nameText(before.Key)) {
			key := before.Key
			s.isMistake = func(in *sample) bool { return in.hasText(key, func(text string) bool { return text == name }) }
		}
	case strings.Contains(name, `\.`):
		s.warning = fmt.Sprintf("A dot in the name of a field needs no backslash: write %s in the filter.", brief(strings.ReplaceAll(name, `\.`, ".")))
	default:
		return suspectValue(name, n.Key, unquoted)
	}
	return s
}

// suspectValue examines the values of a condition that have no quotes.
func suspectValue(name, key string, unquoted []string) suspect {
	for _, value := range unquoted {
		s := suspect{key: key, ofValue: true}
		whereText := func(shows func(text string) bool) func(*sample) bool {
			return func(in *sample) bool { return in.hasText(key, shows) }
		}
		bare := strings.Trim(value, "()[]{}/")
		switch {
		case foreignValue.MatchString(value):
		case value == "True", value == "False":
			isBoolean := func(text string) bool { return text == "true" || text == "false" }
			s.isMistake = func(in *sample) bool {
				return in.hasText(key, isBoolean) && !in.hasText(key, func(text string) bool { return !isBoolean(text) })
			}
		case value == "None", value == "NULL":
			s.isMistake = func(in *sample) bool { return in.shape().isNull[key] }
		case alternatives.MatchString(value):
			s.isMistake = whereText(func(text string) bool { return slices.Contains(alternatives.Split(value, -1), text) })
		case strings.HasPrefix(value, "%"), strings.HasSuffix(value, "%"):
			s.isMistake = whereText(func(text string) bool {
				return !strings.Contains(text, "%") && strings.Contains(text, strings.Trim(value, "%"))
			})
		case len(bare) == len(value)-2:
			s.isMistake = whereText(func(text string) bool { return text == bare })
		default:
			continue
		}
		s.warning = fmt.Sprintf("The filter compares %s with the literal text %s: write a=x|y for alternatives, a=x,b=y for both, a^=x for a prefix, "+
			"a=true for a boolean, !a for a missing field, or the text in quotes if you mean it.", brief(name), show(value))
		return s
	}
	return suspect{}
}

// brief is show without quotes.
func brief(text string) string { return fmt.Sprintf("%.80s", text) }

// A sample has some records to which a filter applies.
type sample struct {
	filter  *Filter
	records []Record
	// shape reads all names at its first call, because most filters need none.
	shape func() *shape
}

// hasText reports whether a record has a text that passes a test, in a field of the filter.
func (s *sample) hasText(key string, test func(string) bool) bool {
	i := slices.IndexFunc(s.filter.fields, func(f field) bool { return f.key == key })
	return i >= 0 && slices.ContainsFunc(s.records, func(r Record) bool {
		text := r.slots[s.filter.own.at[i]].text
		return text != nil && test(string(text))
	})
}

// holds reports whether a record fits a condition, with another comparison and without its negation.
func (s *sample) holds(c condition, op op) bool {
	c.op, c.not = op, false
	return slices.ContainsFunc(s.records, func(r Record) bool { return c.fits(&r, s.filter.own.at) })
}

// Warnings returns a sentence for each condition that is probably a mistake. payloads are those of some frames to
// which the filter applies, and may be empty. The sentences can quote them, so the client must be allowed to read them.
func (f *Filter) Warnings(payloads [][]byte) (warnings []string) {
	s := &sample{filter: f, records: make([]Record, len(payloads))}
	s.shape = sync.OnceValue(func() *shape { return shapeOf(payloads) })
	for i := range s.records {
		s.records[i].Read(f.own.in, payloads[i])
	}
	for todo := []condition{f.root}; len(todo) > 0 && len(warnings) < maxWarnings; todo = append(todo[1:], todo[0].nodes...) {
		if todo[0].key == "" {
			continue
		}
		warning := s.warningFor(todo[0])
		if warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func (s *sample) warningFor(c condition) string {
	if s.holds(c, c.op) {
		return ""
	}
	exists := s.holds(c, opExists)
	for _, suspect := range s.filter.suspects {
		concernsCondition := suspect.key == c.key && (suspect.ofValue || !exists)
		if concernsCondition && (suspect.isMistake == nil || suspect.isMistake(s)) {
			return suspect.warning
		}
	}
	if !exists {
		return s.missingField(&c)
	}
	for i := range s.records {
		text := s.records[i].slots[s.filter.own.at[c.field]].text
		if c.op == opIs && text != nil && slices.ContainsFunc(c.texts, func(t []byte) bool { return isWrongCase(t, text) }) {
			return fmt.Sprintf("Filters are case-sensitive, and a recent record has %s in %s: write it so.", show(string(text)), brief(nameText(c.key)))
		}
	}
	return ""
}

// isWrongCase reports whether somebody who wrote one text probably meant the other. People write in lower case, in upper
// case, or with the wrong initial. Any other mix is more likely another id, such as aB3x beside Ab3X.
func isWrongCase(written, text []byte) bool {
	if len(written) == 0 || !bytes.EqualFold(written, text) {
		return false
	}
	rest := written[1:]
	return bytes.Equal(rest, bytes.ToLower(rest)) || bytes.Equal(written, bytes.ToUpper(written)) || bytes.HasSuffix(text, rest)
}
