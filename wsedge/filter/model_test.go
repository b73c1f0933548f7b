package filter

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// A model is a record as encoding/json reads it. It tests filters in the simplest way, however
// slow.
type model struct {
	Subject string
	Data    any
	Headers map[string]any
}

func modelOf(payload []byte) (m model, err error) {
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber()
	return m, d.Decode(&m)
}

// field returns the text of a field, whether it has one, and whether that is a JSON number.
func (m *model) field(key string) (text string, ok, number bool) {
	switch {
	case key == "subject":
		return m.Subject, true, false
	case key == "key":
		parts := strings.SplitN(m.Subject, "/", 3)
		if len(parts) < 3 {
			return "", false, false
		}
		return parts[2], true, false
	case strings.HasPrefix(key, "header."):
		header, ok := m.Headers[key[len("header."):]]
		switch header := header.(type) {
		case string:
			return header, ok, false
		case map[string]any:
			return header["b64"].(string), ok, false
		}
		return "", ok, false
	}
	at := m.Data
	for name := range strings.SplitSeq(strings.TrimPrefix(key, "value."), ".") {
		object, _ := opened(at).(map[string]any)
		at = object[name]
	}
	return textOf(at)
}

// others returns what a name with [*], or a field of the key, leads to.
func (m *model) others(key string) []any {
	at := []any{m.Data}
	where, path, _ := strings.Cut(key, ".")
	switch {
	case where == "key" && path != "":
		own := regexp.MustCompile(`^/t/(?:[^{]*/)?( *\{.*)`).FindStringSubmatch(m.Subject)
		if own == nil {
			return nil
		}
		text, _ := url.PathUnescape(own[1])
		inKey, err := modelOf([]byte(`{"data":` + text + `}`))
		if err != nil {
			return nil
		}
		at[0] = inKey.Data
	case where != "value" || !regexp.MustCompile(`^([^.\[\]]+(\[\*\])*(\.|$))+$`).MatchString(path):
		return nil
	}
	for name := range strings.SplitSeq(strings.ReplaceAll(path, "[*]", ".[*]"), ".") {
		var next []any
		for _, in := range at {
			in = opened(in)
			if array, ok := in.([]any); ok && name == "[*]" {
				next = append(next, array...)
			} else if object, ok := in.(map[string]any); ok && name != "[*]" {
				next = append(next, object[name])
			}
		}
		at = next
	}
	return at
}

// nestDotted turns names with dots into nested objects. It returns false if two names begin alike, or if such a name
// is inside a text: TestDottedNames has those cases.
func nestDotted(at any) bool {
	switch at := at.(type) {
	case string:
		inside := opened(at)
		_, isText := inside.(string)
		return isText || nestDotted(inside) && fmt.Sprint(inside) == fmt.Sprint(opened(at))
	case []any:
		return !slices.ContainsFunc(at, func(element any) bool { return !nestDotted(element) })
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(at)) {
			first, rest, dotted := strings.Cut(name, ".")
			_, taken := at[first]
			if dotted {
				at[first] = map[string]any{rest: at[name]}
				delete(at, name)
			}
			if dotted && taken || !nestDotted(at[first]) {
				return false
			}
		}
	}
	return true
}

// opened returns the value of the JSON in a text, and other values as they are.
func opened(at any) any {
	if text, ok := at.(string); ok && json.Valid([]byte(text)) {
		inside, _ := modelOf([]byte(`{"data":` + text + `}`))
		return inside.Data
	}
	return at
}

func textOf(at any) (text string, ok, number bool) {
	switch at := at.(type) {
	case string:
		return at, true, false
	case json.Number:
		return at.String(), true, true
	case bool:
		return fmt.Sprint(at), true, false
	}
	return "", false, false
}

func (m *model) fits(n Node) bool {
	switch n.Op {
	case "and":
		return !slices.ContainsFunc(n.Nodes, func(n Node) bool { return !m.fits(n) })
	case "or":
		return slices.ContainsFunc(n.Nodes, m.fits)
	case "not":
		return !m.fits(n.Nodes[0])
	}
	if opposite := map[string]string{"neq": "eq", "nin": "in", "nex": "ex"}[n.Compare]; opposite != "" {
		n.Compare = opposite
		return !m.fits(n)
	}
	if text, ok, number := m.field(n.Key); ok || !strings.Contains(n.Key, "[*]") && !strings.HasPrefix(n.Key, "key.") {
		return textFits(n, text, ok, number)
	}
	return slices.ContainsFunc(m.others(n.Key), func(at any) bool {
		text, ok, number := textOf(at)
		return textFits(n, text, ok, number)
	})
}

func textFits(n Node, text string, ok, number bool) bool {
	is := func(value string) bool {
		if s, isTime := fields.ParseTime([]byte(text)); isTime {
			t, both := fields.ParseTime([]byte(value))
			return both && s == t
		}
		a, b := rational(text), rational(value)
		return ok && (text == value || number && a != nil && b != nil && a.Cmp(b) == 0)
	}
	order := func(fits func(int) bool) bool {
		a, b := rational(text), rational(n.Value)
		if s, isTime := fields.ParseTime([]byte(text)); isTime { // its package compares it with package time
			t, both := fields.ParseTime([]byte(n.Value))
			return both && s.OfDay() == t.OfDay() && fits(s.Compare(t))
		}
		return ok && a != nil && b != nil && fits(a.Cmp(b))
	}
	switch n.Compare {
	case "eq":
		return is(n.Value)
	case "in":
		return slices.ContainsFunc(n.Values, is)
	case "ex":
		return ok
	case "sw":
		return ok && strings.HasPrefix(text, n.Value)
	case "ew":
		return ok && strings.HasSuffix(text, n.Value)
	case "ct":
		return ok && strings.Contains(text, n.Value)
	case "gt":
		return order(func(c int) bool { return c > 0 })
	case "gte":
		return order(func(c int) bool { return c >= 0 })
	case "lt":
		return order(func(c int) bool { return c < 0 })
	case "lte":
		return order(func(c int) bool { return c <= 0 })
	}
	panic("the model does not know " + n.Compare)
}

var decimalText = regexp.MustCompile(`^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?$`)

func rational(text string) *big.Rat {
	if !decimalText.MatchString(text) {
		return nil
	}
	r, _ := new(big.Rat).SetString(text)
	return r
}

// A maker makes records and filters that often use the same fields and values.
type maker struct{ *rand.Rand }

func (m maker) one(of ...string) string { return of[m.IntN(len(of))] }

func (m maker) name() string {
	return m.one("a", "b", "ä", "a b", `"`, "key", "header", "value", "a", "a[*]")
}

func (m maker) text() string {
	return m.one("", "a", "ab", "bab", "é, b", `q"\|`, "null", "true", "x=1", "&&", " a ", "\n", "😀", "*", m.number(), m.time())
}

func (m maker) time() string {
	return m.one("2026-03-01", "2026-03-01T00:00:00Z", "2026-03-01T01:00+01:00", "2026-02-28 23:59:59.5", "2026-03-01T00:00:00.001Z", "2026-02-30",
		"infinity", "09:30", "09:30:00.000Z", "24:00")
}

// number returns one of few numbers, written in one of many ways.
func (m maker) number() string {
	if m.IntN(8) == 0 {
		return m.one("9007199254740993", "9007199254740992", "9007199254740993.0", "123456789012345678901234567890", "12345678901234567890.1234567890",
			"123456789012345678901234567891", "1234567890123456789012345678900e-1", "1e40", "1e-40", "10e39", "0.0000000000000000000000001", "1e-25")
	}
	n := m.one("0", "1", "15", "100", "105")
	text := m.one(n, n+".0", n+"e0", n+".00E+0", n+".5")
	if len(n) > 1 {
		text = m.one(text, n+"0e-1", n+"000e-3", n[:1]+"."+n[1:]+fmt.Sprintf("e%d", len(n)-1), n[:1]+"."+n[1:])
	}
	return m.one("", "", "-") + text
}

// quoted writes a string, sometimes with escapes for characters that need none.
func (m maker) quoted(text string) string {
	if m.IntN(3) > 0 {
		return string(jsontext.AppendQuoted(nil, text))
	}
	var b strings.Builder
	for _, r := range text {
		if r < 0x10000 && (m.IntN(2) == 0 || r < ' ' || r == '"' || r == '\\') {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return `"` + b.String() + `"`
}

func (m maker) space() string { return m.one("", "", "", " ", "\n\t") }

func (m maker) json(levels int) string {
	if levels > 0 && m.IntN(6) == 0 {
		return string(jsontext.AppendQuoted(nil, m.space()+m.json(levels)))
	}
	switch n := m.IntN(10); {
	case n < 5 && levels > 0:
		var fields []string
		for range m.IntN(6) {
			fields = append(fields, m.space()+m.quoted(m.name())+m.space()+":"+m.space()+m.json(levels-1)+m.space())
		}
		return "{" + strings.Join(fields, ",") + m.space() + "}"
	case n < 7 && levels > 0:
		return "[" + m.json(levels-1) + "," + m.json(levels-1) + "]"
	case n < 8:
		return m.quoted(m.text())
	case n < 9:
		return m.number()
	}
	return m.one("true", "false", "null")
}

func (m maker) payload() string {
	subject := m.one("/t", "/t/", "/t/a", "/t/a/b", "/t/15", `/t/\"`)
	if m.IntN(3) == 0 {
		key := strings.ReplaceAll(`{"a":`+m.json(1)+m.one("}", "}", `,"b":"1/2"}`, ""), "\n\t", "%0A%09")
		quoted := jsontext.AppendQuoted(nil, m.one("/t/", "/t/42/", "/t/x")+key)
		subject = string(quoted[1 : len(quoted)-1])
	}
	value := `"data":` + m.json(4)
	if m.IntN(20) == 0 {
		value = m.one(`"null":true`, `"text":"a"`, `"b64":"AAA="`)
	}
	text := `{"op":"msg","subject":"` + subject + `","pos":[0,1,2],"ts":5,` + value
	var headers []string
	for _, name := range []string{"", "a", "a.b"} {
		if m.IntN(3) == 0 {
			headers = append(headers, m.quoted(name)+":"+m.one("null", `{"b64":"/w=="}`, m.quoted(m.text())))
		}
	}
	if len(headers) > 0 {
		text += `,"headers":{` + strings.Join(headers, ",") + "}"
	}
	return text + "}"
}

func (m maker) key() string {
	if m.IntN(5) == 0 {
		return m.one("key", "subject", "header.a", "header.a.b", "header.c", "key.a", "key.b", "key.a[*]", "key.a.a")
	}
	key := "value." + m.name()
	for m.IntN(3) == 0 {
		key += m.one("."+m.name(), "."+m.name(), "[*]")
	}
	return key
}

func (m maker) node(levels int) Node {
	if levels > 0 && m.IntN(2) == 0 {
		n := Node{Op: m.one("and", "or", "not")}
		for range 1 + m.IntN(3) {
			n.Nodes = append(n.Nodes, m.node(levels-1))
		}
		if n.Op == "not" {
			n.Nodes = n.Nodes[:1]
		}
		return n
	}
	n := Node{Key: m.key(), Compare: m.one("eq", "neq", "in", "nin", "ex", "nex", "sw", "ew", "ct", "gt", "gte", "lt", "lte")}
	switch n.Compare {
	case "in", "nin":
		for range 1 + m.IntN(3) {
			n.Values = append(n.Values, m.text())
		}
	case "ex", "nex":
	case "gt", "gte", "lt", "lte":
		n.Value = m.one(m.number(), m.number(), m.time())
	default:
		n.Value = m.text()
	}
	return n
}

// Filters decide as the model does, whether the fields of a filter are read alone or together with
// those of others, and also with a Record that has held other records before.
func TestModel(t *testing.T) {
	const records, filters = 3000, 30
	m := maker{rand.New(rand.NewPCG(1, 2))}
	var r Record
	fit, all := 0, 0
	for range records / 10 {
		var nodes []Node
		var made []*Filter
		for range filters {
			n := m.node(3)
			if f, err := New(n); err == nil {
				nodes, made = append(nodes, n), append(made, f)
			}
		}
		fields := FieldsOf(made[:len(made)*3/4]) // the fields of the other filters are not among them
		for range 10 {
			payload := m.payload()
			want, err := modelOf([]byte(payload))
			if err != nil {
				t.Fatalf("%s: %v", payload, err)
			}
			r.read(fields, []byte(payload))
			for i, f := range made {
				fits := want.fits(nodes[i])
				if f.Fits(&r) != fits || f.Test([]byte(payload)) != fits {
					t.Fatalf("%s: want %v for %s", f, fits, payload)
				}
				if all++; fits {
					fit++
				}
			}
		}
	}
	if fit < all/10 || fit > all*9/10 {
		t.Errorf("%d of %d records fit: this compares little", fit, all)
	}
}

// Filters with equal texts decide the same about all records, and the text can be read if there is
// one.
func TestStringIsCanonical(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(3, 4))}
	var payloads []model
	for range 100 {
		p, err := modelOf([]byte(m.payload()))
		if err != nil {
			t.Fatal(err)
		}
		payloads = append(payloads, p)
	}
	verdicts := make(map[string]string)
	again, parsed := 0, 0
	for range 5000 {
		n := m.node(2)
		f, err := New(n)
		if err != nil {
			continue
		}
		verdict := ""
		for _, p := range payloads {
			verdict += fmt.Sprint(p.fits(n))[:1]
		}
		before, seen := verdicts[f.String()]
		if seen {
			again++
		}
		if seen && before != verdict {
			t.Fatalf("%s is the text of filters that differ, such as %+v", f, n)
		}
		verdicts[f.String()] = verdict
		if read, err := Parse(f.String()); err == nil {
			if parsed++; read.String() != f.String() {
				t.Fatalf("%s is read as %s", f, read)
			}
		} else if !regexp.MustCompile(`\b(and|or|not)\(| (ew|ct) |[<>^]`).MatchString(f.String()) {
			t.Fatalf("%s cannot be read: %v", f, err)
		}
	}
	if again < 500 || parsed < 500 {
		t.Errorf("%d filters had a text again, %d could be read: this compares little", again, parsed)
	}
	for _, same := range [][]string{
		{"a=1,b=2", "b=2,a=1", "b=2,a=1,b=2", " a==1 && b = \"2\""},
		{"a=1|2", "a=2|1|2"},
		{"a>100", "a>1e2", "a>100.0", "a>+0100"},
		{"a>0.05", "a>5e-2"},
		{"a>1e30", "a>1000000000000000000000000000000"},
		{"!a", "!value.a"},
		{"a!=1", "!a=1"},
	} {
		for _, text := range same {
			one, err := Parse(same[0])
			two, err2 := Parse(text)
			if err != nil || err2 != nil || one.String() != two.String() {
				t.Errorf("%s and %s have different texts: %v, %v", same[0], text, one, two)
			}
		}
	}
}

// The text form is read as the tree with the same meaning.
func TestTextAndTreeAgree(t *testing.T) {
	for text, n := range map[string]Node{
		"a.b=x":             {Key: "value.a.b", Compare: "eq", Value: "x"},
		"a=x|y":             {Key: "value.a", Compare: "in", Values: []string{"y", "x"}},
		"a!=x":              {Key: "value.a", Compare: "neq", Value: "x"},
		"header.a!=x|y":     {Key: "header.a", Compare: "nin", Values: []string{"x", "y"}},
		"key":               {Key: "key", Compare: "ex"},
		"!a":                {Op: "not", Nodes: []Node{{Key: "value.a", Compare: "ex"}}},
		"a^=x,a>1,a>=2":     {Op: "and", Nodes: []Node{{Key: "value.a", Compare: "gte", Value: "2"}, {Key: "value.a", Compare: "sw", Value: "x"}, {Key: "value.a", Compare: "gt", Value: "1"}}},
		"subject=/a,a<3":    {Op: "and", Nodes: []Node{{Key: "value.a", Compare: "lt", Value: "3"}, {Key: "subject", Compare: "eq", Value: "/a"}}},
		"value.header.a<=3": {Key: "value.header.a", Compare: "lte", Value: "3"},
	} {
		f, err := Parse(text)
		tree, err2 := New(n)
		if err != nil || err2 != nil || f.String() != tree.String() {
			t.Errorf("%s is %v (%v), the tree is %v (%v)", text, f, err, tree, err2)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"state=open|paid,total>100", `a="x, y"|b,!c`, "a == 1 && b≥2", "“a b”!='x'", "header.a^=x,key,subject=/a/b", "value.value<=-1e-5"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		one, err := Parse(text)
		if err != nil {
			if !utf8.ValidString(err.Error()) {
				t.Errorf("%q: the error is not UTF-8: %q", text, err)
			}
			return
		}
		one.Test([]byte(order))
		if len(one.String()) > maxText {
			return
		}
		two, err := Parse(one.String())
		if err != nil || one.String() != two.String() {
			t.Errorf("%q has the text %q, which is read as %v, %v", text, one, two, err)
		}
	})
}

// FuzzFits compares filters with the model.
func FuzzFits(f *testing.F) {
	m := maker{rand.New(rand.NewPCG(5, 6))}
	for range 50 {
		f.Add("a=1|ab,b!=x,ä.a>0", m.json(4), "a", "b")
	}
	f.Add("a>1,a.b=2", `{"a":{"b":2},"a":1e0}`, "", "")
	f.Add("a[*].b[*]=2,a[*].c>2026-03-01", `{"a":[{"b":[1,2.0]},{"c":"2026-03-01T00:00:01Z"}]}`, "", "")
	f.Add("a.b.c=1,d[*].e.f=2", `{"a.b":{"c":1},"d":[{"e.f":2}]}`, "", "")
	f.Add("header.a=1,header.b", "5", "a", "1")
	f.Add("header.a>1", "5", "a", "1e9999999")
	hard := regexp.MustCompile(`[eE][+-]?[0-9]{4}|Infinity|_INFINITY`) // for math/big
	f.Fuzz(func(t *testing.T, text, data, name, header string) {
		n, err := new(parser).parse(text)
		if err != nil || !utf8.ValidString(data) || !jsontext.Valid([]byte(data)) || hard.MatchString(text+data+header) {
			return
		}
		one, err := Parse(text)
		if err != nil {
			return
		}
		payload := []byte(`{"op":"msg","subject":"/t/a","pos":[0,1,2],"ts":5,"data":` + data + `,"headers":{`)
		payload = append(jsontext.AppendQuoted(payload, name), ':')
		payload = append(jsontext.AppendQuoted(payload, header), "}}"...)
		want, err := modelOf(payload)
		// encoding/json makes U+FFFD of halves of surrogate pairs, which are no text here.
		if err != nil || strings.Contains(fmt.Sprint(want), "\ufffd") {
			return
		}
		var r Record
		r.read(FieldsOf([]*Filter{one}), payload)
		if !nestDotted(want.Data) {
			return
		}
		if one.Fits(&r) != want.fits(n) {
			t.Errorf("%s: want %v for %s", one, want.fits(n), payload)
		}
	})
}
