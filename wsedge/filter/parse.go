package filter

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// signs has the signs in a filter's text, and what each means in Node.Compare. The first sign of
// each line is the documented one. People also type the others, or their phones insert them.
var signs = map[string]string{
	"=": "in", "==": "in", "===": "in",
	"!=": "nin", "!==": "nin", "<>": "nin", "≠": "nin",
	">":  "gt",
	">=": "gte", "=>": "gte", "≥": "gte",
	"<":  "lt",
	"<=": "lte", "=<": "lte", "≤": "lte",
	"^=": "sw",
}

const (
	signChars = "=!<>^~*≠≥≤"
	// The quotes that word processors and phones insert.
	doubleQuotes = "“”„«»"
	singleQuotes = "‘’‚'"
)

// Parse reads a filter as people write it: state=open|paid,total>100
//
// Conditions are joined by commas. Their signs are = != > >= < <= and ^= (starts with). A name
// alone fits records that have the field, and !name fits those that do not. For = and !=,
// alternatives are separated by |. A name is that of a field of the value, such as total or
// who.city, or header.NAME, key or subject; value.key is a field of the value that is called key.
// With [*], as in items[*].sku, a condition fits if it does for any element of an array.
// Names and values with special characters must be JSON strings. The error says what would be
// right.
func Parse(text string) (*Filter, error) {
	var p parser
	n, err := p.parse(text)
	if err != nil {
		return nil, err
	}
	f, err := build(&n, 4*maxText) // the names may have become longer: total is value.total
	if err != nil {
		return nil, err
	}
	f.suspects = p.suspects
	return f, nil
}

// parse returns the tree of a filter's text.
func (p *parser) parse(text string) (Node, error) {
	if len(text) > maxText {
		return Node{}, errTooLong
	}
	if !utf8.ValidString(text) {
		return Node{}, errNotUTF8
	}
	p.rest = text
	var nodes []Node
	var before Node
	for p.skip(); p.rest != ""; p.skip() {
		n, err := p.condition()
		if err != nil {
			return Node{}, err
		}
		s := suspectOf(p.lastName, p.unquoted, &n, &before)
		if s.warning != "" && len(p.suspects) < maxWarnings {
			p.suspects = append(p.suspects, s)
		}
		nodes, before = append(nodes, n), n
	}
	switch len(nodes) {
	case 0:
		return Node{}, errors.New("the filter is empty: write a condition such as state=open")
	case 1:
		return nodes[0], nil
	}
	return Node{Op: "and", Nodes: nodes}, nil
}

type parser struct {
	rest string
	// lastName is the name of the last condition as it was written, and unquoted has its values that had no quotes.
	lastName string
	unquoted []string
	suspects []suspect
}

// skip goes to the next condition. Extra commas are ignored.
func (p *parser) skip() {
	for {
		p.space()
		if !p.consume(",") && !p.consume("&&") {
			return
		}
	}
}

func (p *parser) space() { p.rest = strings.TrimLeftFunc(p.rest, unicode.IsSpace) }

func (p *parser) consume(text string) (ok bool) {
	p.rest, ok = strings.CutPrefix(p.rest, text)
	return ok
}

// until takes the text before the first of these characters, a comma or &&. It returns the text
// without the spaces around it.
func (p *parser) until(chars string) string {
	end := len(p.rest)
	if i := strings.IndexAny(p.rest, chars+","); i >= 0 {
		end = i
	}
	if i := strings.Index(p.rest[:end], "&&"); i >= 0 {
		end = i
	}
	text := p.rest[:end]
	p.rest = p.rest[end:]
	return strings.TrimSpace(text)
}

func (p *parser) condition() (n Node, err error) {
	all := p.rest
	not := p.consume("!")
	p.space()
	start := p.rest
	name, quoted, err := p.quoted()
	if err != nil {
		return n, err
	}
	if quoted && (strings.HasPrefix(p.rest, ".") || strings.HasPrefix(p.rest, fields.Each)) { // Only the first step has quotes.
		p.rest, quoted = start, false
	}
	if !quoted {
		if name = p.name(); !isName(strings.ReplaceAll(name, fields.Each, "")) {
			return n, notCondition(all)
		}
		if strings.Contains(name, fields.Each) {
			if _, err := fields.Parse(name); err != nil {
				return n, err
			}
		}
	}
	written := strings.TrimSpace(start[:len(start)-len(p.rest)]) // Advice needs the name with its quotes.
	p.lastName, p.unquoted = name, p.unquoted[:0]
	if n.Key, err = keyOf(name); err != nil {
		return n, err
	}
	p.space()
	sign := p.rest[:len(p.rest)-len(strings.TrimLeft(p.rest, signChars))]
	p.rest = p.rest[len(sign):]
	if sign == "" {
		if p.rest != "" && !p.ends() {
			return n, notCondition(all)
		}
		if n.Compare = "ex"; not {
			n.Compare = "nex"
		}
		return n, nil
	}
	if n.Compare = signs[sign]; n.Compare == "" {
		return n, fmt.Errorf("after %s, %s is not a comparison: write one of = != > >= < <= ^=. Quote a value that begins with such a character", show(name), show(sign))
	}
	c := comparison{name: written, text: written + sign}
	if not {
		if n.Compare == "sw" {
			return n, fmt.Errorf("! before %s cannot be combined with ^=: a filter cannot exclude a prefix, only whole values, as in state!=open|paid", show(name))
		}
		if n.Compare != "in" {
			return n, fmt.Errorf("! before %s cannot be combined with %s: write it without the !, and use the opposite comparison", show(name), sign)
		}
		n.Compare, c.text = "nin", "!"+c.text
	}
	c.compare = n.Compare
	if n.Values, err = p.values(c); err != nil {
		return n, err
	}
	if n.Compare == "in" || n.Compare == "nin" {
		return n, nil
	}
	if len(n.Values) > 1 {
		return n, fmt.Errorf("| separates values only after = and !=: write %s with one value, in quotes if the | is part of it", c.text)
	}
	n.Value, n.Values = n.Values[0], nil
	if n.Compare == "sw" {
		if n.Value == "" {
			return n, fmt.Errorf("every text starts with the empty text: write %s alone to find records that have the field", c.name)
		}
	} else if !hasSize([]byte(n.Value)) {
		return n, fmt.Errorf("%s compares numbers and times, but %s is neither: write a number such as 100 or 0.5, "+
			"or a time such as 2026-03-01 or 2026-03-01T09:30:00Z, in a URL with %%2B for +", sign, show(n.Value))
	}
	return n, nil
}

// hasSize reports whether a text can be compared by size.
func hasSize(text []byte) bool {
	_, timed := fields.ParseTime(text)
	d, ok := fields.ParseNumber(text)
	return timed || ok && !d.Huge()
}

// name takes a name without quotes. The * of [*] is not a sign.
func (p *parser) name() (name string) {
	for {
		if name += p.until(signChars + "|"); !strings.HasSuffix(name, "[") || !p.consume("*]") {
			return fields.WithoutQuotes(name)
		}
		name += "*]"
	}
}

func notCondition(text string) error {
	return fmt.Errorf("%s is not a condition: write name=value, such as state=open, with commas between conditions, state=open|paid for alternatives, "+
		"tags[*]=gift for an element of an array, and a name with spaces or special characters in quotes", show((&parser{rest: text}).until("")))
}

// ends reports whether a condition ends here.
func (p *parser) ends() bool {
	return p.rest == "" || p.rest[0] == ',' || strings.HasPrefix(p.rest, "&&")
}

// A comparison is the part of a condition before its values. The advice in an error depends on it.
type comparison struct {
	name    string // name is the field's name as it was written, with its quotes.
	text    string // text is the name with its signs, such as state!= or !state=.
	compare string // compare is what the signs mean, as in Node.Compare.
}

// values reads the alternatives after a sign.
func (p *parser) values(c comparison) (values []string, err error) {
	for {
		p.space()
		value, quoted, err := p.quoted()
		if err != nil {
			return nil, err
		}
		if !quoted {
			value = p.until("|")
			p.unquoted = append(p.unquoted, value)
			if err := c.checkPlain(value); err != nil {
				return nil, err
			}
		}
		values = append(values, value)
		if p.space(); p.ends() {
			return values, nil
		}
		if !p.consume("|") {
			return nil, fmt.Errorf("after the value %s, there is %s: write a comma or | between them, or \\\" for a quote within a text", show(value), show(p.until("")))
		}
		p.consume("|") // people also write ||, as in many languages
	}
}

// checkPlain refuses a value without quotes that may have been meant in another way.
func (c comparison) checkPlain(value string) error {
	isEquality := c.compare == "in" || c.compare == "nin"
	takesText := isEquality || c.compare == "sw"
	quotes := func(why string) error {
		if !takesText {
			return errors.New(why)
		}
		return fmt.Errorf("%s. If the value is meant as text, write it in quotes: %s%s", why, c.text, show(value))
	}
	existence := "Records that have this field match " + c.name
	if c.compare == "in" {
		existence = "Records without this field match !" + c.name
	}
	switch {
	case strings.ContainsAny(value, "=<>≠≥≤"):
		return quotes("the value " + show(value) + " has another comparison in it. Write a comma between conditions, and state=open|paid for alternatives")
	case !takesText:
		return nil // The caller refuses all values but numbers and times, and quotes would not help.
	case value == "" && isEquality:
		return fmt.Errorf(`%s has an empty value: write "" for the empty text. %s`, c.text, existence)
	case value == "null":
		return quotes("null is not a value: a field that is null counts as missing. " + existence)
	case strings.Contains(value, `"`):
		return quotes("the value has a quote in it")
	case !strings.HasSuffix(value, "*"):
		return nil
	case c.compare == "sw":
		return quotes("* has no special meaning: write the prefix without the *, as in name^=An")
	case c.compare == "nin":
		return quotes("* has no special meaning, and a filter cannot exclude a prefix")
	}
	return quotes("* has no special meaning; to find values that start with a text, use ^=")
}

// quoted reads a text in quotes, if there is one: a JSON string, or a text in other quotes.
func (p *parser) quoted() (text string, ok bool, err error) {
	first, n := utf8.DecodeRuneInString(p.rest)
	closing := ""
	switch {
	case p.rest == "":
		return "", false, nil
	case first == '"':
		end, ended := jsontext.EndOfString([]byte(p.rest), 0)
		if !ended {
			break
		}
		json := []byte(p.rest[:end])
		if ok = jsontext.Valid(json); ok {
			text, ok = jsontext.Unquote(json)
		}
		if !ok {
			return "", false, fmt.Errorf(`%s is not a JSON string: write \\ for a backslash and \n for a new line`, json)
		}
		p.rest = p.rest[end:]
		return text, true, nil
	case strings.ContainsRune(doubleQuotes, first):
		closing = doubleQuotes + `"`
	case strings.ContainsRune(singleQuotes, first):
		closing = singleQuotes
	default:
		return "", false, nil
	}
	end := strings.IndexAny(p.rest[n:], closing)
	if closing == "" || end < 0 {
		return "", false, fmt.Errorf("the quote before %s has no end: write another quote after the text", show(p.rest[n:]))
	}
	text = p.rest[n : n+end]
	_, m := utf8.DecodeRuneInString(p.rest[n+end:])
	p.rest = p.rest[n+end+m:]
	return text, true, nil
}

// isName reports whether a text is a name without quotes. A number is not a name: after total>1,000
// people do not expect a field that is called 000.
func isName(text string) bool {
	_, number := fields.ParseNumber([]byte(text))
	return text != "" && !number && !strings.ContainsFunc(text, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r) || strings.ContainsRune(`:;&|()[]{}"`+doubleQuotes+singleQuotes+signChars, r)
	})
}

// keyOf returns the Node.Key for a name in a filter's text.
func keyOf(name string) (string, error) {
	where, rest, _ := strings.Cut(name, ".")
	switch where {
	case "value", "header":
		return name, nil
	case "key", "subject":
		if rest == "" || where == "key" {
			return name, nil
		}
	case "headers":
		if rest != "" {
			return "", fmt.Errorf("write header.%s for a header, value.%s for a field of the value", rest, name)
		}
	}
	return "value." + name, nil
}

// nameText returns the shortest name for a key.
func nameText(key string) string {
	name := key
	if short, ok := strings.CutPrefix(key, "value."); ok {
		if same, err := keyOf(short); err == nil && same == key {
			name = short
		}
	}
	plain := name
	if _, err := fields.Parse(name); err == nil {
		plain = strings.ReplaceAll(name, fields.Each, "")
	}
	if _, number := fields.ParseNumber([]byte(plain)); number || !simple(plain) {
		return string(jsontext.AppendQuoted(nil, name))
	}
	return name
}

func valueText(value string) string {
	if !simple(value) {
		return string(jsontext.AppendQuoted(nil, value))
	}
	return value
}

// simple reports whether a text needs no quotes anywhere.
func simple(text string) bool {
	return text != "" && text != "null" && !strings.ContainsFunc(text, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-.", r)
	})
}
