package schema

import (
	"encoding/hex"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

const (
	eventKinds = `["null",{"type":"record","name":"shop.Paid","fields":[{"name":"id","type":"int"}]},
		{"type":"record","name":"shop.Cancelled","fields":[{"name":"id","type":"int"}]},{"type":"record","name":"Empty","fields":[]},
		{"type":"record","name":"One","fields":[{"name":"paid","type":["null","shop.Paid"]},{"name":"next","type":["Empty","One"]}]}]`
	bigDecimal = `{"type":"bytes","logicalType":"big-decimal"}`
)

// Each value is decoded, encoded again, and checked against the description of its schema.
func TestNamedUnionsAndBigDecimals(t *testing.T) {
	named := Registry{namedUnions: true}
	for _, c := range []struct{ schema, written, json string }{
		{eventKinds, "00", `null`},
		{eventKinds, "0254", `{"@type":"shop.Paid","id":42}`},
		{eventKinds, "0454", `{"@type":"shop.Cancelled","id":42}`},
		{eventKinds, "06", `{"@type":"Empty"}`},
		{eventKinds, "08025400", `{"@type":"One","paid":{"id":42},"next":{"@type":"Empty"}}`},
		{bigDecimal, "040fda04", `"40.58"`},
		{bigDecimal, "02fb06", `"-0.005"`},
		{bigDecimal, "020000", `"0"`},
	} {
		s := named.dialect(bridge.Schema{Text: c.schema})
		written, _ := hex.DecodeString(c.written)
		if got, err := readerOf(t, s).AppendJSON(nil, written); err != nil || string(got) != c.json {
			t.Errorf("%s is %s, %v; want %s", c.written, got, err, c.json)
		}
		if got, err := writerFor(t, s)([]byte(c.json)); err != nil || hex.EncodeToString(got) != c.written {
			t.Errorf("%s is written as %x, %v; want %s", c.json, got, err, c.written)
		}
		if err := fits(t, compileModel(t, describe(t, s)), c.json); err != nil {
			t.Errorf("%s does not fit its description: %v", c.json, err)
		}
	}
	for schema, values := range map[string][]string{
		eventKinds: {`{"@type":"shop.Other","id":42}`, `{"@type":"Empty","id":42}`, `{"id":42}`},
		bigDecimal: {`"x"`, `1e999`, `true`, `""`},
	} {
		for _, json := range values {
			if got, err := writerFor(t, named.dialect(bridge.Schema{Text: schema}))([]byte(json)); err == nil {
				t.Errorf("%s is written as %x", json, got)
			}
		}
	}
	for _, written := range []string{"00", "040201", "0c0201feffff7f", "0802010000"} { // too short, a huge scale, too long
		b, _ := hex.DecodeString(written)
		if got, err := readerOf(t, bridge.Schema{Text: bigDecimal}).AppendJSON(nil, b); err == nil {
			t.Errorf("%s is %s", written, got)
		}
	}
}

// FuzzNamedUnionsAndBigDecimals checks that what apps get can be published, and comes back the same.
func FuzzNamedUnionsAndBigDecimals(f *testing.F) {
	s := bridge.Schema{Type: avroNamed, Text: `{"type":"record","name":"R","fields":[{"name":"e","type":` + eventKinds + `},{"name":"d","type":` + bigDecimal + `}]}`}
	read, write := readerOf(f, s), writerFor(f, s)
	f.Add([]byte("\x08\x02\x54\x00\x08\x04\x0f\xda\x04"))
	f.Add([]byte("\x04\x54\x06\x02\x07\x05"))
	f.Fuzz(func(t *testing.T, value []byte) {
		json, err := read.AppendJSON(nil, value)
		if err != nil || len(json) > 500 { // publishes have narrower limits
			return
		}
		written, err := write(json)
		if again, bad := read.AppendJSON(nil, written); err != nil || bad != nil || string(again) != string(json) {
			t.Fatalf("%s comes back as %s: %v, %v", json, again, err, bad)
		}
	})
}
