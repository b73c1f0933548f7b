package filter

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/internal/typo"
)

// This file finds conditions that are valid, but probably do not mean what their author thinks.

// A suspect is a condition that is written as in another query language. A record may show that it is meant literally.
type suspect struct {
	key     string // as in Node.Key
	ofValue bool   // Its value is suspect, not its name. So a record must match it, not only have the field.
	warning string
}

const (
	maxWarnings    = 4
	maxNamesListed = 12  // in a warning
	maxNamesRead   = 200 // of a record, to find a similar one
)

var (
	foreignRoot  = regexp.MustCompile(`^((\$|@|data|payload|body|msg|record)\.)+`)
	foreignValue = regexp.MustCompile("(?i: (or|and) )|[;&*]|^[(\\[{`%]|%$|^/.+/$|^(True|False|None|NULL|undefined)$")
)

// suspectOf examines a condition, given its name as it was written, its values without quotes, and the one before it.
func suspectOf(name string, unquoted []string, n, before *Node) suspect {
	s := suspect{key: n.Key}
	root := foreignRoot.FindString(name)
	odd := slices.IndexFunc(unquoted, foreignValue.MatchString)
	switch {
	case root != "":
		s.warning = fmt.Sprintf("The filter looks for a field %s within the value, where all names start: write %s, or %s if the value has such a field.",
			show(strings.TrimSuffix(root, ".")), brief(name[len(root):]), brief(n.Key))
	case n.Compare == "ex" && strings.ContainsAny(name, "=<>"):
		s.warning = fmt.Sprintf("The filter looks for a field that is called %s: remove the quotes around the condition.", show(name))
	case n.Compare == "ex" && name != n.Key && len(before.Values) > 0:
		sign := "="
		if before.Compare == "nin" {
			sign = "!="
		}
		s.warning = fmt.Sprintf(`A comma in a filter means "and", so records must have a field %s: write %s for alternatives, or %s if you mean that field.`,
			show(name), brief(nameText(before.Key)+sign+valueText(before.Values[0])+"|"+valueText(name)), brief(n.Key))
	case strings.Contains(name, `\.`):
		s.warning = fmt.Sprintf("A dot in the name of a field needs no backslash: write %s in the filter.", brief(strings.ReplaceAll(name, `\.`, ".")))
	case odd >= 0:
		s.ofValue = true
		s.warning = fmt.Sprintf("The filter compares %s with the literal text %s: write a=x|y for alternatives, a=x,b=y for both, a^=x for a prefix, "+
			"a=true for a boolean, !a for a missing field, or the text in quotes if you mean it.", brief(name), show(unquoted[odd]))
	}
	return s
}

// brief is show without quotes.
func brief(text string) string { return fmt.Sprintf("%.80s", text) }

// Warnings returns a sentence for each condition that is probably a mistake. sample has the payloads of some frames to
// which the filter applies, and may be empty. The sentences can quote them, so the client must be allowed to read them.
func (f *Filter) Warnings(sample [][]byte) (warnings []string) {
	records := make([]Record, len(sample))
	for i := range records {
		records[i].Read(f.own.in, sample[i])
	}
	for todo := []condition{f.root}; len(todo) > 0 && len(warnings) < maxWarnings; todo = append(todo[1:], todo[0].nodes...) {
		if todo[0].key == "" {
			continue
		}
		warning := f.warningFor(todo[0], records)
		if warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func (f *Filter) warningFor(c condition, records []Record) string {
	holds := func(op op) bool {
		probe := c
		probe.op, probe.not = op, false
		return slices.ContainsFunc(records, func(r Record) bool { return probe.fits(&r, f.own.at) })
	}
	if holds(c.op) {
		return ""
	}
	exists := holds(opExists)
	for _, s := range f.suspects {
		if s.key == c.key && (s.ofValue || !exists) {
			return s.warning
		}
	}
	if len(records) > 0 && !exists {
		return missingField(&c, records[0].payload)
	}
	for i := range records {
		text := records[i].slots[f.own.at[c.field]].text
		if c.op == opIs && text != nil && slices.ContainsFunc(c.texts, func(t []byte) bool { return bytes.EqualFold(t, text) }) {
			return fmt.Sprintf("Filters are case-sensitive, and a recent record has %s in %s: write it so.", show(string(text)), brief(nameText(c.key)))
		}
	}
	return ""
}

// missingField explains a condition on a field that no record of the sample has. payload is one of them.
func missingField(c *condition, payload []byte) string {
	names := namesIn(payload)
	if slices.Contains(names, c.key) { // The field is null.
		return ""
	}
	intro := "The newest records have no text or number in " + brief(nameText(c.key)) + ", which the filter names: "
	last := func(key string) string { return strings.ToLower(key[strings.LastIndexByte(key, '.')+1:]) }
	var listed []string
	for _, name := range names {
		switch {
		case strings.HasSuffix(name, fields.Each) && strings.HasPrefix(c.key, name): // The array may just be empty.
			return ""
		case strings.HasSuffix(name, fields.Each) && strings.HasPrefix(c.key+".", strings.TrimSuffix(name, fields.Each)+"."):
			return intro + "write " + brief(nameText(name)) + " for the elements of that array."
		case strings.HasPrefix(name, c.key+"."), last(name) == last(c.key), len(last(name)) > 3 && len(name) < longText && typo.Single(last(name), last(c.key)):
			if strings.HasPrefix(c.key, "header.") { // Centrifugo's SDKs take a name without a prefix for a header.
				return intro + "write " + brief(name) + " if you mean that field."
			}
			return intro + "write " + brief(nameText(name)) + " if you mean that field."
		case len(listed) < maxNamesListed:
			listed = append(listed, brief(nameText(name)))
		}
	}
	switch {
	case c.not || c.op == opExists || !strings.HasPrefix(c.key, "value."): // Such conditions are usual for optional fields.
		return ""
	case len(listed) == 0:
		return intro + "their values have no JSON fields, so filter by key or header.NAME."
	}
	return intro + "check the name. They have " + strings.Join(listed, ", ") + "."
}

var errEnoughNames = errors.New("no more names are read")

// namesIn returns the first fields and headers in a frame's payload, as in Node.Key.
func namesIn(payload []byte) (names []string) {
	var walk func(path string, json []byte, level int) error
	walk = func(path string, json []byte, level int) error {
		switch {
		case len(names) == maxNamesRead:
			return errEnoughNames
		case json[0] == '{' && level < maxLevels && len(path) < longText:
			return jsontext.EachField(json, func(quoted, value []byte) error {
				name, _ := jsontext.Unquote(quoted)
				return walk(path+"."+name, value, level+1)
			})
		case level == 0:
		case json[0] == '[':
			names = append(names, path+fields.Each)
		default:
			names = append(names, path)
		}
		return nil
	}
	_ = jsontext.EachField(payload, func(quoted, value []byte) error {
		switch string(quoted) {
		case `"data"`:
			return walk("value", fields.Open(value), 0)
		case `"headers"`:
			return walk("header", value, 0)
		}
		return nil
	})
	return names
}
