package format

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// readWholeValue is the reference for readValue: it converts the whole event, and then looks for the row in it.
func (c *conversion) readWholeValue(value []byte, find finder) ([]byte, error) {
	row, err := c.payload(value, find)
	if err != nil || string(row) == "null" {
		return nil, err
	}
	c.reviseByContent(row)
	row, err = c.rowIn(row)
	if c.value == MongoDB && row != nil {
		row = plainDocument(row)
	}
	if lacksColumn(row) {
		c.notice(unavailable)
		c.revise()
	}
	c.row = row
	return row, err
}

// compareWithWhole reads a value in both ways, after an earlier one that may have the same schema.
func compareWithWhole(t *testing.T, format string, earlier, value []byte) (isUsual bool) {
	t.Helper()
	start := func() *conversion {
		c := &conversion{Topic: New("", format, false)}
		_, _ = c.json.Read(earlier)
		return c
	}
	whole, quick := start(), start()
	want, wantErr := read("value", whole.readWholeValue, value, nil, true)
	got, err := read("value", quick.readValue, value, nil, true)
	if !bytes.Equal(got, want) || (got == nil) != (want == nil) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
		t.Fatalf("%s:\n got %s, %v\nwant %s, %v", value, got, err, want, wantErr)
	}
	if quick.origin != whole.origin || len(quick.in) != len(whole.in) {
		t.Fatalf("%s: origin %d and notices %v, want %d and %v", value, quick.origin, quick.in, whole.origin, whole.in)
	}
	// What no app gets, such as the old row, is no reason to revise.
	ofRow := New("", format, false)
	ofRow.reviseByContent(want)
	if quick.Revised() != whole.Revised() && (quick.Revised() || ofRow.Revised()) {
		t.Fatalf("%s: revised is %v", value, quick.Revised())
	}
	_, isUsual = quick.usualChange(value)
	return isUsual
}

// oddChanges are nearly usual.
func oddChanges() (all []string) {
	typed := func(field, of string) string {
		return `{"type":"struct","fields":[{"field":"` + field + `",` + of[1:] + `]}`
	}
	const variable = `{"type":"struct","name":"io.debezium.data.VariableScaleDecimal"}`
	large := `{"type":"array","items":` + strings.Replace(cents, `"2"`, `"700"`, 1) + `}`
	return []string{
		withSchema(typed("before", typed("a", large)), `{"before":{"a":[`+strings.Repeat(`"",`, 3000)+`""]},"after":{},"op":"u"}`),
		withSchema(typed("after", variable), `{"after":{"scale":1,"value":"AQ=="},"op":"c"}`),
		withSchema(typed("before", variable), `{"before":{"scale":1,"value":"AQ=="},"op":"d"}`),
		withSchema(`{"type":"map","values":`+typed("a", day)+`}`, `{"after":{"a":1},"op":"c"}`),
		withSchema(typed("after", typed("a", day)), `{"after":{"a":2147483647},"op":"c"}`),
		`{"after":{"a":"__debezium_unavailable_value"},"op":"u"}`,
		`{"after":{"a":{"$numberLong":"1"}},"op":"u"}`,
		`{"after":{"a":1},"after": {"a":2},"op":"c"}`,
		`{"after":{"a":1},"op":"c","op":"d"}`,
		`{"after":{"a":1},"op":"c","__deleted":"true"}`,
		`{"after":{"a":1},"op":"c"}}`,
		`{"before":"{}","op":"d"}`,
		`{"before":` + strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000) + `,"after":{},"op":"c"}`,
	}
}

// Each generated envelope is read in one pass, and gives the same result, also with a byte replaced or removed.
func TestUsualChange(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		written, _, _ := generate(t, r, registry{}, []string{"bare", "json"}[seed%2])
		isEnvelope := bytes.Contains(written.Value, []byte(`"source":{"table":`))
		if compareWithWhole(t, Debezium, written.Value, written.Value) != isEnvelope {
			t.Errorf("%s: one pass is not %v", written.Value, isEnvelope)
		}
		for try := 0; try < 10 && isEnvelope; try++ {
			value := bytes.Clone(written.Value)
			at := len(value) - 1 - r.IntN(min(len(value), 300))
			if try%2 == 0 {
				value[at] = `{}[]",:\ 0d`[r.IntN(11)]
			} else {
				value = append(value[:at], value[at+1:]...)
			}
			compareWithWhole(t, Debezium, written.Value, value)
		}
	}
}

func FuzzUsualChange(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 24 {
		written, _, _ := generate(f, r, registry{}, []string{"bare", "json"}[i%2])
		f.Add(written.Value, written.Value)
	}
	for _, c := range examples {
		f.Add([]byte(c.value), []byte(c.value))
	}
	for _, value := range oddChanges() {
		f.Add([]byte(value), []byte(value))
	}
	f.Fuzz(func(t *testing.T, earlier, value []byte) {
		for _, format := range []string{Debezium, MongoDB} {
			compareWithWhole(t, format, earlier, value)
			compareWithWhole(t, format, value, value)
		}
	})
}
