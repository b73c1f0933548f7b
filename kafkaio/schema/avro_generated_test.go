package schema

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/avro"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// A chooser makes schemas, and values that may or may not fit them. Each choice takes one byte of
// the input, which comes from a fuzzer or from a random generator.
type chooser struct {
	left  []byte
	names int
}

// of returns a number below n, or 0 if no input is left.
func (c *chooser) of(n int) int {
	if len(c.left) == 0 {
		return 0
	}
	b := c.left[0]
	c.left = c.left[1:]
	return int(b) % n
}

func pick[T any](c *chooser, from ...T) T { return from[c.of(len(from))] }

// schema makes a schema. defined are the names that it may use.
func (c *chooser) schema(defined *[]string, depth int) any {
	if depth > 4 {
		return "int"
	}
	name := func() string {
		c.names++
		return fmt.Sprintf("n%d", c.names)
	}
	of := func(kind string, more ...any) map[string]any {
		m := map[string]any{"type": kind}
		for i := 0; i < len(more); i += 2 {
			m[more[i].(string)] = more[i+1]
		}
		return m
	}
	switch c.of(16) {
	case 0, 1, 2:
		return pick(c, "null", "boolean", "int", "long", "float", "double", "bytes", "string")
	case 3:
		return of("int", "logicalType", pick(c, "date", "time-millis"))
	case 4, 5:
		return of("long", "logicalType", pick(c, "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos",
			"local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos"))
	case 6:
		return of("bytes", "logicalType", "decimal", "precision", 4+c.of(20), "scale", c.of(5))
	case 7:
		return pick(c, of("fixed", "name", name(), "size", 2), of("fixed", "name", name(), "size", 3, "logicalType", "decimal", "precision", 6, "scale", 2),
			of("fixed", "name", name(), "size", 16, "logicalType", "uuid"), of("string", "logicalType", "uuid"))
	case 8:
		n := name()
		*defined = append(*defined, n)
		return of("enum", "name", n, "symbols", []string{"A", "B", "abcd"})
	case 9:
		return of("array", "items", c.schema(defined, depth+1))
	case 10:
		return of("map", "values", c.schema(defined, depth+1))
	case 11:
		if len(*defined) > 0 {
			return pick(c, *defined...)
		}
		return "string"
	case 12, 13:
		n := name()
		fields := []any{}
		for i := range c.of(4) {
			f := map[string]any{"name": string(rune('a' + i)), "type": c.schema(defined, depth+1)}
			if f["type"] == "int" && c.of(2) == 1 {
				f["default"] = 7
			}
			fields = append(fields, f)
		}
		*defined = append(*defined, n)
		return of("record", "name", n, "fields", fields)
	}
	union, seen := []any{}, map[string]bool{}
	for range 1 + c.of(5) {
		before := len(*defined)
		s := c.schema(defined, depth+1)
		kind := fmt.Sprint(s)
		if m, ok := s.(map[string]any); ok {
			kind = m["type"].(string)
			if m["name"] != nil {
				kind = m["name"].(string)
			}
		}
		if _, ok := s.([]any); !ok && !seen[kind] {
			union, seen[kind] = append(union, s), true
		} else {
			*defined = (*defined)[:before]
		}
	}
	if len(union) == 0 {
		return "null"
	}
	return union
}

var texts = []string{"", "-", ".", "007", "42", "1.5", "12.50", "-0.01", "NaN", "null", "A", "abcd", "AP8=", "AP9=", "AP\n8=", "größe",
	"2023-11-14", "9999-12-31", "0001-01-01", "22:13:20.000", "24:00:00", "22:13:20.0000000001", "22:13:20.000001",
	"2023-11-14T22:13:20.000Z", "2023-11-14T22:13:20.123456789Z", "9999-12-31T00:00:00Z", "1677-09-21T00:12:43.145224192Z",
	"2262-04-11T23:47:16.854775808Z", "1969-12-31T23:59:59.999Z", "2023-11-14T22:13:20.5", "2023-11-14T22:13:20+02:00",
	"000102030405-0607-0809-0a0b0c0d0e0f", "00010203-0405-0607-0809-0a0b0c0d0e0f", "9223372036854775807", "+5", "1e3"}

var numbers = []string{"0", "-0", "1", "-1", "42", "2147483648", "-2147483649", "9223372036854775807", "9223372036854775808", "16777217",
	"12345678901234567", "1.5", "0.1", "1e3", "1e-400", "1e39", "1e400", "40.58", "123456789012345678901234567890", "1700000000000", "100000000000"}

// value makes JSON for a type. Most of it fits the type.
func (c *chooser) value(t *avroType, depth int) string {
	if depth > 8 {
		return "null"
	}
	if c.of(12) == 11 {
		return pick(c, `"x"`, "null", "true", "[]", "{}", `{"a":1}`, "7", `"7"`)
	}
	text := func() string { return string(jsontext.AppendQuoted(nil, pick(c, texts...))) }
	switch t.kind {
	case avroNull:
		return "null"
	case avroBoolean:
		return pick(c, "true", "false")
	case avroInt, avroLong, avroFloat, avroDouble:
		if c.of(4) == 3 {
			return text()
		}
		return pick(c, numbers...)
	case avroEnum:
		return pick(c, t.symbols...)
	case avroUnion:
		b := t.branches[c.of(len(t.branches))]
		if c.of(8) == 7 {
			return fmt.Sprintf(`{%q:%s}`, b.name, c.value(b, depth+1))
		}
		return c.value(b, depth+1)
	case avroArray, avroMap, avroRecord:
		parts, open, end := []string{}, "{", "}"
		switch t.kind {
		case avroRecord:
			for _, f := range t.fields {
				if c.of(8) != 7 {
					parts = append(parts, fmt.Sprintf("%q:%s", f.plain, c.value(f.avroType, depth+1)))
				}
			}
		case avroArray:
			for range c.of(4) {
				parts = append(parts, c.value(t.elements, depth+1))
			}
			open, end = "[", "]"
		default:
			for i := range c.of(4) {
				parts = append(parts, fmt.Sprintf(`"k%d":%s`, i, c.value(t.elements, depth+1)))
			}
		}
		return open + strings.Join(parts, ",") + end
	}
	if c.of(4) == 3 {
		return pick(c, numbers...)
	}
	return text()
}

// same reports whether read means the same as given, the value that was published. It compares the
// forms that docs/formats.md describes, and does not depend on how values are encoded.
func same(t *avroType, given, read any) bool {
	if t.kind == avroUnion {
		if text, ok := given.(string); ok {
			for _, b := range t.branches {
				if b.kind == avroString {
					return read == text
				}
			}
		}
		for _, b := range t.branches {
			if same(b, given, read) {
				return true
			}
			if named, ok := given.(map[string]any); ok && len(named) == 1 {
				if v, ok := named[b.name]; ok && same(b, v, read) {
					return true
				}
			}
		}
		return false
	}
	switch given := given.(type) {
	case []any:
		list, ok := read.([]any)
		if !ok || t.kind != avroArray || len(given) != len(list) {
			return false
		}
		for i := range given {
			if !same(t.elements, given[i], list[i]) {
				return false
			}
		}
		return true
	case map[string]any:
		object, ok := read.(map[string]any)
		if !ok {
			return false
		}
		if t.kind == avroMap {
			for k, v := range given {
				if !same(t.elements, v, object[k]) {
					return false
				}
			}
			return len(given) == len(object)
		}
		for _, f := range t.fields {
			v, ok := given[f.plain]
			if !ok {
				v = json.Number("7") // the default of all that have one
			}
			if !same(f.avroType, v, object[f.plain]) {
				return false
			}
		}
		return t.kind == avroRecord && len(object) == len(t.fields)
	}
	if reflect.DeepEqual(given, read) {
		return true
	}
	was, is := fmt.Sprint(given), fmt.Sprint(read)
	switch t.kind {
	case avroInt, avroLong:
		return was == is || was == "-0" && is == "0"
	case avroFloat, avroDouble:
		a, _, bad := big.ParseFloat(was, 10, 200, 0)
		b, _, worse := big.ParseFloat(is, 10, 200, 0)
		if bad != nil || worse != nil {
			return false
		}
		if strings.ContainsAny(was, ".e") { // a fraction is rounded
			x, _ := a.Float32()
			y, _ := b.Float32()
			return x == y && a.Sign() == b.Sign()
		}
		return a.Cmp(b) == 0
	case avroDecimal, avroFixedDecimal:
		a, ok := new(big.Rat).SetString(was)
		b, fine := new(big.Rat).SetString(is)
		return ok && fine && a.Cmp(b) == 0
	}
	form, unit := timeForms[t.kind].layout, timeForms[t.kind].unit
	if t.kind == avroDate {
		form, unit = time.DateOnly, 24*time.Hour
	}
	if form == "" {
		return false
	}
	b, err := time.Parse(form, is)
	if n, ok := given.(json.Number); ok {
		units, _ := new(big.Int).SetString(n.String(), 10)
		if units == nil {
			return false
		}
		units.Mul(units, big.NewInt(int64(unit)))
		seconds, rest := new(big.Int).DivMod(units, big.NewInt(1e9), new(big.Int))
		a := time.Unix(seconds.Int64(), rest.Int64()).UTC()
		return strings.Trim(is, "Z") == a.Format(map[bool]string{true: "2006-01-02T15:04:05", false: form}[strings.Contains(form, "T")])+fractionOf(is) &&
			(unit == 24*time.Hour || a.Nanosecond() == nanosOf(is))
	}
	a, bad := time.Parse(form, was)
	digits := func(text string) string { return strings.TrimRight(strings.TrimPrefix(fractionOf(text), "."), "0") }
	return err == nil && bad == nil && a.Equal(b) && digits(was) == digits(is)
}

func fractionOf(text string) string {
	if i := strings.IndexByte(text, '.'); i >= 0 {
		return strings.Trim(text[i:], "Z")
	}
	return ""
}

func nanosOf(text string) (n int) {
	_, _ = fmt.Sscan(strings.TrimLeft((strings.TrimPrefix(fractionOf(text), ".") + "000000000")[:9], "0"), &n)
	return n
}

func decoded(t *testing.T, text []byte) (v any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return v
}

// spoil makes a schema break Avro's rules, as the schemas of some tools do, but only in ways that
// do not matter for reading its values.
func spoil(n any, named map[string]string) any {
	switch n := n.(type) {
	case string:
		if odd, ok := named[n]; ok {
			return odd
		}
	case []any:
		var out []any
		for _, branch := range n {
			out = append(out, spoil(branch, named))
		}
		return out
	case map[string]any:
		out := map[string]any{"aliases": []any{"same", "same"}, "doc": 5, "order": false}
		for k, v := range n {
			switch k {
			case "name":
				named[v.(string)] = "my-" + v.(string) + "ß"
				out["name"], out["namespace"] = named[v.(string)], nil
			case "precision", "scale", "size":
				out[k] = fmt.Sprint(v)
			case "items", "values":
				out[k] = spoil(v, named)
			case "fields":
				fields := []any{}
				for _, f := range v.([]any) {
					fields = append(fields, map[string]any{"name": f.(map[string]any)["name"], "type": spoil(f.(map[string]any)["type"], named), "default": []any{"no"}})
				}
				out[k] = fields
			default:
				out[k] = v
			}
		}
		delete(out, "precision")
		return out
	}
	return n
}

// checkRaw reads any bytes as a value. They are refused or become JSON of limited length. Whatever
// Avro's library can read must be readable.
func checkRaw(t *testing.T, r bridge.ValueReader, model *avro.Schema, value []byte) {
	got, err := r.AppendJSON(nil, value)
	if err == nil && (!json.Valid(got) || len(got) > 2*roomFor(value)) {
		t.Fatalf("%s: %x became %s", model, value, got)
	}
	var v any
	if rest, bad := model.Decode(value, &v); bad == nil && len(rest) == 0 && err != nil {
		// Nulls take no bytes, so a short value can be an array that is rightly refused for its length.
		if errors.Is(err, errTooLong) && len(fmt.Sprint(v)) > roomFor(value) {
			return
		}
		t.Fatalf("%s: %x is refused, %v, and the library reads %v", model, value, err, v)
	}
}

// confluentReader returns the reader for a topic whose bare decimals lack the length, as those of writerFor do.
func confluentReader(t *testing.T, s bridge.Schema) bridge.ValueReader {
	r := readerOf(t, s)
	if decided := r.(port.DecimalReader).ForLength(port.DecimalWithoutLength); decided != nil {
		return decided
	}
	return r
}

// checkGenerated publishes a value with a schema. The value is refused, or has the same meaning
// when it is read, and Avro's library can read it too.
func checkGenerated(t *testing.T, choices []byte) (written bool) {
	c := &chooser{left: choices}
	schema, err := json.Marshal(c.schema(new([]string), 0))
	if err != nil {
		t.Fatal(err)
	}
	s := bridge.Schema{Text: string(schema)}
	of, err := newAvro(s, true)
	if err != nil {
		t.Fatalf("%s: %v", schema, err)
	}
	model, err := avro.Parse(string(schema))
	if err != nil {
		t.Fatalf("%s: %v", schema, err)
	}
	w, r := writerFor(t, s), confluentReader(t, s)
	for n := range min(len(c.left), 12) { // most values are short
		checkRaw(t, r, model, c.left[:n])
	}
	checkRaw(t, r, model, c.left)
	published := c.value(of, 0)
	value, err := w([]byte(published))
	if err != nil {
		if !errors.As(err, new(*mismatchError)) {
			t.Errorf("%s: %s is refused, but not because it does not fit: %v", schema, published, err)
		}
		return false
	}
	read, err := r.AppendJSON(nil, value)
	if err != nil || !same(of, decoded(t, []byte(published)), decoded(t, read)) {
		t.Fatalf("%s: %s was published and %s is read, %v", schema, published, read, err)
	}
	odd, _ := json.Marshal(spoil(decoded(t, schema), map[string]string{}))
	if again, err := confluentReader(t, bridge.Schema{Text: "// by a tool\n" + string(odd)}).AppendJSON(nil, value); err != nil || !bytes.Equal(again, read) {
		t.Fatalf("%s: %x is read as %s, %v, and with %s as %s", odd, value, again, err, schema, read)
	}
	if of.kind == avroBytes {
		if text := base64.StdEncoding.EncodeToString(value); string(read) != `"`+text+`"` {
			t.Fatalf("%x is read as %s", value, read)
		}
		return true
	}
	if of.isBareDecimal() { // Avro's library needs the length that a registry's serializers leave out.
		value = append(binary.AppendVarint(nil, int64(len(value))), value...)
	}
	var v any
	if rest, err := model.Decode(value, &v); err != nil || len(rest) > 0 {
		t.Fatalf("%s: %s was written as %x, of which the library says %v, with %x left over", schema, published, value, err, rest)
	}
	return true
}

func TestGeneratedAvro(t *testing.T) {
	random, written := rand.New(rand.NewPCG(1, 2)), 0
	const rounds = 5_000
	for range rounds {
		choices := make([]byte, 10+random.IntN(150))
		for i := range choices {
			choices[i] = byte(random.Uint32())
		}
		if checkGenerated(t, choices) {
			written++
		}
	}
	if written < rounds/4 {
		t.Errorf("only %d of %d values were written", written, rounds)
	}
}

// FuzzAvroSchemas makes schemas and values from its input.
func FuzzAvroSchemas(f *testing.F) {
	f.Add([]byte{12, 3, 14, 2, 1, 0, 5, 6, 3, 2, 0, 1})
	f.Add([]byte{12, 14, 3, 2, 9, 0, 0, 0, 252, 126, 206, 124, 3, 2, 0, 1})
	f.Fuzz(func(t *testing.T, choices []byte) { checkGenerated(t, choices) })
}
