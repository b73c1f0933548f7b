package filter

import (
	"errors"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/internal/typo"
)

// This file looks for the field that a filter has meant, if no record of a sample has the one that it names.

// These limit the work for a sample: the names that are read in all its records, and the different ones among them.
const maxNamesRead, maxNamesKept = 8192, 512

// A shape has the names of the fields and headers in a sample, as in Node.Key. It includes those of objects and arrays.
type shape struct {
	names []string // They are in the order of the records, so that a warning is the same each time.
	// records says for each name how many records have it.
	records map[string]int
	isNull  map[string]bool // This is true if any record has null there.
	// isPartial means that a limit was reached, so the sample may have further names.
	isPartial bool
}

func (s *shape) has(name string) bool { return s.records[name] > 0 }

var errEnoughNames = errors.New("no more names are read")

func shapeOf(payloads [][]byte) *shape {
	s := &shape{records: map[string]int{}, isNull: map[string]bool{}}
	read := 0
	var inRecord map[string]bool
	add := func(name string) {
		if !s.has(name) {
			s.names = append(s.names, name)
		}
		if !inRecord[name] {
			inRecord[name] = true
			s.records[name]++
		}
	}
	var walk func(path string, json []byte, level int) error
	walk = func(path string, json []byte, level int) error {
		read++
		switch {
		case read > maxNamesRead || len(s.names) >= maxNamesKept:
			s.isPartial = true
			return errEnoughNames
		case level > maxLevels || len(path) > longText, level == 0 && json[0] != '{' && json[0] != '[':
			return nil
		}
		add(path)
		switch json[0] {
		case '{':
			return jsontext.EachField(json, func(quoted, value []byte) error {
				name, _ := jsontext.Unquote(quoted)
				return walk(path+"."+name, fields.Unwrap(value), level+1)
			})
		case '[':
			add(path + fields.Each)
			err := jsontext.EachElement(json, func(first []byte) error {
				_ = walk(path+fields.Each, first, level+1) // The caller's next name meets the same limit.
				return errEnoughNames
			})
			if !errors.Is(err, errEnoughNames) {
				return err
			}
		case 'n':
			s.isNull[path] = true
		}
		return nil
	}
	for _, payload := range payloads {
		inRecord = map[string]bool{}
		_ = jsontext.EachField(payload, func(quoted, value []byte) error {
			switch string(quoted) {
			case `"data"`:
				return walk("value", fields.Open(value), 0)
			case `"headers"`:
				return walk("header", value, 0)
			}
			return nil
		})
	}
	return s
}

// missingField explains a condition on a field in which no record of the sample has a text.
func (s *sample) missingField(c *condition) string {
	if len(s.records) == 0 || c.key == "key" || strings.HasPrefix(c.key, "key.") {
		return ""
	}
	in := s.shape()
	intro := "The newest records have no text or number in " + brief(nameText(c.key)) + ", which the filter names: "
	// Conditions such as !deleted are usual for fields that few records have.
	needsValue := !c.not && c.op != opExists
	known, step := in.firstMissingStep(c.key)
	meant := ""
	switch {
	case !strings.HasPrefix(step, fields.Each) && in.has(known+fields.Each):
		return intro + "write " + brief(nameText(known+fields.Each+c.key[len(known):])) + " for the elements of that array."
	case step == "":
		meant = in.firstBelow(known)
	case known == "" && step == "value" && needsValue && !in.isPartial:
		meant = in.sameName(c.key, len(s.records))
		if meant == "" {
			return intro + "their values have no JSON fields, so filter by key or header.NAME."
		}
	default:
		meant = in.misspelt(c.key, known, step)
		if meant == "" && needsValue && !in.isNull[known] && s.fitsOtherConditions() {
			meant = in.sameName(c.key, len(s.records))
		}
	}
	if meant == "" {
		return ""
	}
	if !strings.HasPrefix(c.key, "header.") { // Centrifugo's SDKs take a name without a prefix for a header.
		meant = nameText(meant)
	}
	return intro + "write " + brief(meant) + " if you mean that field."
}

// firstMissingStep splits the start of a key into the longest name that the sample has, and the step after it, such as
// .city or [*]. The step is empty if the sample has the whole key.
func (s *shape) firstMissingStep(key string) (known, step string) {
	end := len(key)
	for i := len(key); i > 0; i-- {
		if i < len(key) && key[i] != '.' && !strings.HasPrefix(key[i:], fields.Each) {
			continue
		}
		if s.has(key[:i]) {
			return key[:i], key[i:end]
		}
		end = i
	}
	return "", key[:end]
}

// firstBelow returns the first field of an object, or nothing if the name is not that of an object with fields.
func (s *shape) firstBelow(object string) string {
	i := slices.IndexFunc(s.names, func(name string) bool { return strings.HasPrefix(name, object+".") })
	if i < 0 {
		return ""
	}
	return s.names[i]
}

// misspelt returns the key with its missing step corrected, if the sample has a name that differs only by a typing error.
func (s *shape) misspelt(key, known, step string) string {
	if known == "" {
		return ""
	}
	written, rest := strings.TrimPrefix(step, "."), key[len(known)+len(step):]
	for _, name := range s.names {
		sibling, ok := strings.CutPrefix(name, known+".")
		switch {
		case !ok:
		case letters(sibling) == letters(written+rest):
			return name
		case !strings.ContainsAny(sibling, ".[") && (letters(sibling) == letters(written) || isTypingError(written, sibling)):
			if rest == "" && s.has(name+fields.Each) {
				rest = fields.Each
			}
			return name + rest
		}
	}
	return ""
}

// letters returns what is the same in userId, user_id and user.id.
func letters(name string) string {
	return strings.Map(func(r rune) rune {
		if r == '_' || r == '-' || r == '.' {
			return -1
		}
		return r
	}, strings.ToLower(name))
}

// isTypingError reports whether a name is one keystroke away from another. It leaves out the differences by which related
// fields are named, as in line1 and line2 or pos_x and pos_y, and that of rhyming words such as rate and date.
func isTypingError(written, name string) bool {
	written, name = strings.ToLower(written), strings.ToLower(name)
	if len(name) <= 3 || len(written) > longText || !typo.Single(written, name) {
		return false
	}
	withoutDigits := func(text string) string {
		return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return '0' <= r && r <= '9' }), "")
	}
	last := len(name) - 1
	switch {
	case withoutDigits(written) == withoutDigits(name):
		return false
	case len(written) != len(name):
		return true
	}
	return written[1:] != name[1:] && (name[last-1] != '_' || written[:last] != name[:last])
}

// sameName returns the field that has the whole name of a key, but within an object or among the headers, or the reverse.
// All records must have it, and there must be no second one. It never drops a part of the name: id is not assignee.id.
func (s *shape) sameName(key string, records int) (meant string) {
	_, path, _ := strings.Cut(key, ".")
	for _, name := range s.names {
		if !strings.HasSuffix(name, "."+path) {
			continue
		}
		if meant != "" || s.records[name] < records {
			return ""
		}
		meant = name
	}
	return meant
}

// fitsOtherConditions reports whether a record has the values that the filter demands, in the fields that it has. If none
// does, the filter may be for another kind of records, as in type=refund,amount>100.
func (s *sample) fitsOtherConditions() bool {
	at := s.filter.own.at
	return slices.ContainsFunc(s.records, func(r Record) bool {
		return !slices.ContainsFunc(s.filter.root.nodes, func(c condition) bool {
			return c.op == opIs && r.slots[at[c.field]].text != nil && !c.fits(&r, at)
		})
	})
}
