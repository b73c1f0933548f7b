package mapping

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// referenceKeys is a naive implementation of Mapping.buildKeys. It parses everything with encoding/json, and does so
// again for each array element.
func referenceKeys(m *Mapping, r port.Record) (keys [][]byte) {
	if !m.expandsArray {
		if key, ok := referenceKey(m, r, nil); ok {
			keys = append(keys, key)
		}
		return keys
	}
	var elements []json.RawMessage
	var inner []string
	for _, p := range m.parts {
		if p.expandsArray {
			inner = p.elementPath
			_ = json.Unmarshal(referenceUnquote(referenceField(referenceSource(p, r), p.path)), &elements)
		}
	}
	for _, e := range elements {
		key, ok := referenceKey(m, r, referenceText(referenceField(e, inner)))
		if !ok || slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) }) {
			continue
		}
		if keys = append(keys, key); tooManyKeys(keys) {
			break
		}
	}
	return keys
}

func referenceKey(m *Mapping, r port.Record, element []byte) (key []byte, ok bool) {
	for i, p := range m.parts {
		found, mayHoldSlash := element, false
		switch {
		case p.from == 0:
			key = append(key, p.text...)
			continue
		case p.expandsArray:
		case p.from == fromHeader:
			found = nil
			for _, h := range r.Headers {
				if h.Key == p.header {
					found = h.Value
				}
			}
		case p.path == nil:
			found, mayHoldSlash = r.Key, i == len(m.parts)-1 && bytes.HasSuffix(key, []byte("/"))
		default:
			found = referenceText(referenceField(referenceSource(p, r), p.path))
		}
		if len(found) == 0 || !mayHoldSlash && bytes.Contains(found, []byte("/")) {
			return nil, false
		}
		key = append(key, found...)
	}
	return key, true
}

func referenceSource(p templatePart, r port.Record) []byte {
	if p.from == fromKey {
		return bytes.TrimPrefix(r.Key, []byte("\ufeff"))
	}
	return bytes.TrimPrefix(r.Value, []byte("\ufeff"))
}

func referenceUnquote(value []byte) []byte {
	var text string
	if json.Unmarshal(value, &text) != nil {
		return value
	}
	return []byte(text)
}

func referenceField(value []byte, path []string) []byte {
	for _, name := range path {
		var object map[string]json.RawMessage
		if json.Unmarshal(referenceUnquote(value), &object) != nil {
			return nil
		}
		value = object[name]
	}
	return value
}

func referenceText(value []byte) []byte {
	var v any
	d := json.NewDecoder(bytes.NewReader(value))
	d.UseNumber()
	if d.Decode(&v) != nil {
		return nil
	}
	switch v := v.(type) {
	case string:
		if !strings.ContainsRune(v, utf8.RuneError) { // Half of a surrogate pair is not valid text.
			return []byte(v)
		}
	case json.Number, bool:
		return fmt.Append(nil, v)
	}
	return nil
}

// A mappingGenerator generates random mappings, and records that usually have their fields.
type mappingGenerator struct{ *rand.Rand }

func (g mappingGenerator) one(of ...string) string { return of[g.IntN(len(of))] }

func (g mappingGenerator) name() string { return g.one("a", "b", "c", "ü", `q"`) }

func (g mappingGenerator) path() string {
	path := g.name()
	for g.IntN(4) == 0 {
		path += "." + g.name()
	}
	return path
}

func (g mappingGenerator) mapping(t testing.TB) *Mapping {
	text, each := "out=in:", false
	for i := range 1 + g.IntN(3) {
		if i > 0 {
			text += "/"
		}
		switch k := g.IntN(8); {
		case k < 3 && !each:
			each = true
			if text += "${" + g.one("value", "value", "key") + "." + g.path() + "[*]"; g.IntN(2) == 0 {
				text += "." + g.path()
			}
			text += "}"
		case k < 5:
			text += "${" + g.one("value", "key") + "." + g.path() + "}"
		case k < 6:
			text += "${header." + g.name() + "}"
		default:
			text += "${key}"
		}
		text += g.one("", "", "", "-", "end")
	}
	m, err := ParseMapping(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return m
}

func (g mappingGenerator) space() string { return g.one("", "", "", " ", "\n\t ") }

func (g mappingGenerator) fields(depth int) (fields []string) {
	for range g.IntN(4) {
		name, _ := json.Marshal(g.name())
		if g.IntN(4) == 0 { // The same name is written with other escapes.
			name = []byte(strings.NewReplacer("a", `\u0061`, "ü", `\u00FC`, `\"`, `\u0022`).Replace(string(name)))
		}
		fields = append(fields, g.space()+string(name)+g.space()+":"+g.space()+g.value(depth)+g.space())
	}
	return fields
}

func (g mappingGenerator) value(depth int) string {
	k := g.IntN(12)
	if depth == 0 {
		k = 5 + g.IntN(7)
	}
	switch {
	case k < 4:
		return "{" + strings.Join(g.fields(depth-1), ",") + "}"
	case k < 5:
		var elements []string
		for range g.IntN(8) {
			elements = append(elements, g.space()+g.value(min(1, depth-1))+g.space())
		}
		return "[" + strings.Join(elements, ",") + "]"
	case k < 8:
		return g.one("0", "-1.50", "1e400", fmt.Sprint(g.IntN(1000)), fmt.Sprint(g.Uint64()))
	case k < 11:
		return g.one(`""`, `"x"`, `"a/b"`, `"\u002f"`, `"\ud83d\ude00"`, `"\ud83d"`, `"ü\n\"\\"`, fmt.Sprintf(`"%d"`, g.IntN(100)))
	}
	return g.one("null", "true", "false", "[]", "{}")
}

// at returns an object that has the result of make at this path, written in one of several ways.
func (g mappingGenerator) at(path []string, make func() string) string {
	if len(path) == 0 {
		return make()
	}
	fields := g.fields(0) // Of duplicate names the last one wins.
	name, _ := json.Marshal(path[0])
	inner := []byte(g.at(path[1:], make))
	if g.IntN(8) == 0 { // The value is JSON inside a string, as in a JSON column.
		inner, _ = json.Marshal(string(inner))
	}
	return "{" + strings.Join(append(fields, string(name)+g.space()+":"+string(inner)), ",") + "}"
}

// record returns a record that mostly has the fields of a mapping.
func (g mappingGenerator) record(m *Mapping) port.Record {
	var in [2][]string // The first list has the key's fields, and the second the value's.
	r := port.Record{Key: []byte(g.one("o1", "a/b", "", "7"))}
	for _, p := range m.parts {
		if p.from == fromHeader && g.IntN(10) > 0 {
			r.Headers = append(r.Headers, port.Header{Key: p.header, Value: []byte(g.one("", "h", "h", "h/h", "eu"))})
		}
		if len(p.path) == 0 || g.IntN(10) == 0 {
			continue
		}
		object := g.at(p.path, func() string {
			if !p.expandsArray {
				return g.value(0)
			}
			most := 12
			if g.IntN(30) == 0 {
				most = 3 * ledger.MaxKeys
			}
			var elements []string
			for range g.IntN(most) {
				elements = append(elements, g.at(p.elementPath, func() string { return g.value(0) }))
			}
			return "[" + strings.Join(elements, ",") + "]"
		})
		k := 0
		if p.from == fromValue {
			k = 1
		}
		in[k] = append(in[k], object[1:len(object)-1])
	}
	if len(in[0]) > 0 {
		r.Key = []byte(g.space() + "{" + strings.Join(in[0], ",") + "}")
	}
	r.Value = []byte("{" + strings.Join(append(g.fields(3), in[1]...), ",") + "}" + g.space())
	if g.IntN(20) == 0 {
		r.Value = r.Value[:g.IntN(len(r.Value))]
	}
	return r
}

func checkAgainstReference(t *testing.T, m *Mapping, r port.Record) (found int) {
	got, want := m.appendKeys(nil, r), referenceKeys(m, r)
	if !slices.EqualFunc(got, want, bytes.Equal) {
		t.Fatalf("%+v of key %q, value %q, headers %q:\n%q, want\n%q", m.parts, r.Key, r.Value, r.Headers, got, want)
	}
	return len(got)
}

// Random mappings build the same keys from random records as the reference implementation.
func TestMappingAgainstReference(t *testing.T) {
	g := mappingGenerator{rand.New(rand.NewPCG(26, 1))}
	some, several := 0, 0
	for range 1000 {
		m := g.mapping(t)
		for range 3 {
			if n := checkAgainstReference(t, m, g.record(m)); n > 1 {
				several++
			} else if n > 0 {
				some++
			}
		}
	}
	if some < 300 || several < 300 {
		t.Errorf("only %d records had a key, and %d several", some, several)
	}
}

// FuzzMappingAgainstReference looks for a difference between a mapping and the reference implementation.
func FuzzMappingAgainstReference(f *testing.F) {
	g := mappingGenerator{rand.New(rand.NewPCG(26, 2))}
	for range 20 {
		r := g.record(g.mapping(f))
		f.Add(g.path(), g.path(), r.Key, r.Value)
	}
	f.Add("a", "a", []byte("\ufeff"+`{"a":1}`), []byte("\ufeff"+`{"a":1}`))
	f.Add("a", "a", []byte(`{"a":1}`), []byte(`{"a":"\ufffd"}`))
	f.Add("a}/${b", "a", []byte(`{"a":1}`), []byte(`{"a":1,"b":1.50}`))
	f.Fuzz(func(t *testing.T, path, inner string, key, value []byte) {
		for _, text := range []string{path, inner, string(key), string(value)} {
			if !utf8.ValidString(text) || strings.ContainsRune(text, utf8.RuneError) || strings.Contains(strings.ToLower(text), `\ufffd`) {
				return // Package encoding/json replaces invalid text with that character.
			}
		}
		if strings.Contains(path+inner, "}") {
			return // A brace would change the structure of the templates below.
		}
		for _, text := range []string{"${value." + path + "}/${key." + inner + "}", "${value." + path + "[*]." + inner + "}/${key}", "${key." + path + "[*]}-${value." + inner + "}"} {
			if m, err := ParseMapping("out=in:" + text); err == nil {
				checkAgainstReference(t, m, port.Record{Key: key, Value: value})
			}
		}
	})
}

// Keys from an array are made without parsing the value again for each element. An array of 20,000
// elements used to take every node half a minute if another part of the key was missing. This array
// would take an hour.
func TestMappingReadsValuesOnce(t *testing.T) {
	var members []string
	for i := range 200_000 {
		members = append(members, fmt.Sprintf(`{"id":%d,"path":"a/%d"}`, i, i))
	}
	value := []byte(`{"members":[` + strings.Join(members, ",") + `]}`)
	for _, template := range []string{"${value.members[*].id}/${value.room}", "${value.members[*].path}/${key}", "${value.members[*].nobody}"} {
		m, err := ParseMapping("out=in:" + template)
		if err != nil {
			t.Fatal(err)
		}
		if keys := m.appendKeys(nil, port.Record{Key: []byte("k"), Value: value}); len(keys) != 0 {
			t.Errorf("%s: %d keys", template, len(keys))
		}
	}
}

// A panic in a mapping affects only one record. The test causes one with a Mapping that expands an array but has no
// parts.
func TestMappingRecoversFromPanics(t *testing.T) {
	m := &Mapping{expandsArray: true, usesValue: true}
	if keys, _, err := m.KeysOf(nil, port.Record{Value: []byte("{}")}); err == nil || keys != nil {
		t.Errorf("%q %v", keys, err)
	}
}

// One record with a long key must not become 64 records with long keys.
func TestMappingBoundsKeys(t *testing.T) {
	m, err := ParseMapping("out=in:${value.m[*]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	r := port.Record{Key: bytes.Repeat([]byte("k"), maxKeyBytes/4), Value: []byte("{\"m\":[1,2,3]}")}
	if keys := m.appendKeys(nil, r); len(keys) != 3 || tooManyKeys(keys) {
		t.Errorf("%d keys", len(keys))
	}
	r.Value = []byte("{\"m\":[1,2,3,4,5,6,7,8]}")
	if keys := m.appendKeys(nil, r); len(keys) != 4 || !tooManyKeys(keys) {
		t.Errorf("%d keys", len(keys))
	}
}
