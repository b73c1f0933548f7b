package schema

import (
	"encoding/hex"
	"math"
	"math/big"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

func readerOf(t testing.TB, s bridge.Schema) bridge.ValueReader {
	t.Helper()
	r, err := Reader(s)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Each Avro type becomes the JSON that app developers expect. The bytes follow Avro's
// specification. No code of ours has encoded them.
func TestAvroTypes(t *testing.T) {
	for _, c := range []struct{ schema, value, want string }{
		{`"null"`, "", `null`},
		{`"boolean"`, "01", `true`},
		{`"int"`, "03", `-2`},
		{`"long"`, "feffffffffffffffff01", `9223372036854775807`},
		{`"float"`, "0000c03f", `1.5`},
		{`"double"`, "000000000000f87f", `"NaN"`},
		{`"double"`, "000000000000f0ff", `"-Infinity"`},
		{`"double"`, "0000000080842e41", `1000000`},
		{`"string"`, "0a6122ff0a62", `"a\"�\nb"`},
		{`"bytes"`, "00ff10", `"AP8Q"`},
		{`["null","bytes"]`, "020600ff10", `"AP8Q"`},
		{`{"type":"fixed","name":"f","size":2}`, "00ff", `"AP8="`},
		{`{"type":"enum","name":"e","symbols":["NEW","PAID"]}`, "02", `"PAID"`},
		{`{"type":"array","items":"int"}`, "0402040302060a00", `[1,2,3,5]`},
		{`{"type":"array","items":"int"}`, "00", `[]`},
		{`{"type":"map","values":"int"}`, "04027a0202610400", `{"z":1,"a":2}`},
		{`["null","string"]`, "020278", `"x"`},
		{`["null","string"]`, "00", `null`},
		{`{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}`, "0fda", `"40.58"`},
		{`{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}`, "ff", `"-0.01"`},
		{`{"type":"bytes","logicalType":"decimal","precision":4}`, "0a", `"10"`},
		{`{"type":"bytes","logicalType":"decimal"}`, "01" + strings.Repeat("00", 511), `"` + new(big.Int).Lsh(big.NewInt(1), 511*8).String() + `"`},
		{`["null",{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}]`, "02040fda", `"40.58"`},
		{`{"type":"fixed","name":"d","size":2,"logicalType":"decimal","precision":4,"scale":1}`, "0064", `"10.0"`},
		{`{"type":"bytes","logicalType":"decimal","precision":30,"scale":3}`, "ffffffffffffffffffffffff", `"-0.001"`},
		{`{"type":"bytes","logicalType":"decimal","precision":30,"scale":3}`, "010000000000000000", `"18446744073709551.616"`},
		{`{"type":"bytes","logicalType":"decimal","precision":30,"scale":3}`, "80000000000000", `"-36028797018963.968"`},
		{`{"type":"int","logicalType":"date"}`, "b6b302", `"2023-11-14"`},
		{`{"type":"int","logicalType":"time-millis"}`, "d00f", `"00:00:01.000"`},
		{`{"type":"int","logicalType":"time-millis"}`, "80f0b252", `"24:00:00.000"`}, // PostgreSQL has it
		{`{"type":"long","logicalType":"time-micros"}`, "ffbfc6b89804", `"-20:00:00.000000"`},
		{`{"type":"long","logicalType":"timestamp-millis"}`, "80a0abfef962", `"2023-11-14T22:13:20.000Z"`},
		{`{"type":"long","logicalType":"timestamp-micros"}`, "01", `"1969-12-31T23:59:59.999999Z"`},
		{`{"type":"long","logicalType":"local-timestamp-millis"}`, "00", `"1970-01-01T00:00:00.000"`},
		{`{"type":"string","logicalType":"uuid"}`, "0278", `"x"`},
		{`{"type":"fixed","name":"u","size":16,"logicalType":"uuid"}`, "000102030405060708090a0b0c0d0e0f", `"00010203-0405-0607-0809-0a0b0c0d0e0f"`},
		{`{"type":"int","logicalType":"nobody-knows"}`, "02", `1`},
		{`{"type":"record","name":"r","fields":[]}`, "", `{}`},
		{`{"type":"record","name":"node","namespace":"a.b","fields":[{"name":"id","type":"int"},{"name":"next","type":["null","node"]}]}`, "02020400", `{"id":1,"next":{"id":2,"next":null}}`},
	} {
		value, err := hex.DecodeString(c.value)
		if err != nil {
			t.Fatal(err)
		}
		got, err := readerOf(t, bridge.Schema{Type: "AVRO", Text: c.schema}).AppendJSON([]byte("before"), value)
		if want := "before" + c.want; err != nil || string(got) != want || !jsontext.Valid(got[len("before"):]) {
			t.Errorf("%s %s: %s %v, want %s", c.schema, c.value, got, err, want)
		}
	}
}

// A schema may use types that its references define. A reference may use those of the references
// before it.
func TestAvroReferences(t *testing.T) {
	r := readerOf(t, bridge.Schema{
		Text: `{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"to","type":"Address"},{"name":"price","type":"money.Amount"}]}`,
		References: []bridge.SchemaReference{
			{Name: "Country", Text: `{"type":"enum","name":"Country","namespace":"shop","symbols":["DE","FR"]}`},
			{Name: "Address", Text: `{"type":"record","name":"shop.Address","fields":[{"name":"in","type":"Country"}]}`},
			{Name: "Amount", Text: `{"type":"record","name":"Amount","namespace":"money","fields":[{"name":"cents","type":"long"}]}`},
		},
	})
	got, err := r.AppendJSON(nil, []byte{2, 20})
	if want := `{"to":{"in":"FR"},"price":{"cents":10}}`; err != nil || string(got) != want {
		t.Errorf("%s %v, want %s", got, err, want)
	}
}

// Values with a wrong length or count are refused quickly, without much memory.
func TestAvroHostileValues(t *testing.T) {
	long := strings.Repeat("ff", 8) + "7f" // some 2^62
	for _, c := range []struct{ schema, value string }{
		{`"int"`, ""}, {`"int"`, "ffffffffffffffffffff01"}, {`"int"`, "8080808010"}, {`"int"`, "0202"}, {`"string"`, long}, {`"string"`, "03"},
		{`{"type":"array","items":"null"}`, long}, {`{"type":"array","items":{"type":"record","name":"r","fields":[]}}`, long},
		{`{"type":"array","items":"null"}`, "ffffffffffffffffff0100"}, {`["null"]`, "02"}, {`["null"]`, "01"},
		{`{"type":"enum","name":"e","symbols":["A"]}`, "02"},
		{`{"type":"record","name":"n","fields":[{"name":"n","type":["null","n"]}]}`, strings.Repeat("02", 100_000)},
		{`{"type":"bytes","logicalType":"decimal","precision":4}`, "feff07" + strings.Repeat("7f", 65535)},
	} {
		value, err := hex.DecodeString(c.value)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := readerOf(t, bridge.Schema{Text: c.schema}).AppendJSON([]byte("x"), value); err == nil || string(got) != "x" {
			t.Errorf("%s %.40s: %.40s %v", c.schema, c.value, got, err)
		}
	}
	for _, bad := range []bridge.Schema{{Text: "{"}, {Text: `"nobody"`}, {Type: "XML"}, {Text: strings.Repeat(`{"type":"array","items":`, 100_000)}, {Type: "PROTOBUF", Text: "message"}} {
		if _, err := Reader(bad); err == nil {
			t.Errorf("%s %.40s is taken for a schema", bad.Type, bad.Text)
		}
	}
}

const everything = `{"type":"record","name":"r","fields":[
	{"name":"i","type":"int"},{"name":"d","type":["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":3}]},
	{"name":"s","type":{"type":"map","values":{"type":"array","items":["string","r"]}}},{"name":"t","type":{"type":"long","logicalType":"timestamp-nanos"}},
	{"name":"e","type":{"type":"enum","name":"e","symbols":["A","B"]}},{"name":"x","type":{"type":"fixed","name":"u","size":16,"logicalType":"uuid"}},
	{"name":"f","type":"float"},{"name":"day","type":{"type":"int","logicalType":"date"}}]}`

// Any bytes are refused or become JSON of limited length.
func FuzzAvro(f *testing.F) {
	r := readerOf(f, bridge.Schema{Text: everything})
	one := append([]byte{2, 2, 4, 1, 2, 0, 2, 2, 0}, make([]byte, 16)...)
	f.Add(append(one, 0, 0, 0x80, 0x7f, 2))
	f.Fuzz(func(t *testing.T, value []byte) {
		got, err := r.AppendJSON(nil, value)
		if err == nil && (!jsontext.Valid(got) || len(got) > 2*roomFor(value)) {
			t.Errorf("%x became %s", value, got)
		}
	})
}

func TestNumbersKeepTheirForm(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.1: "0.1", 1e21: "1e+21", 1e20: "100000000000000000000", 1e-7: "1e-07", -2.5: "-2.5", math.Inf(1): `"Infinity"`} {
		if got := appendFloat(nil, v, 64); string(got) != want {
			t.Errorf("%g: %s, want %s", v, got, want)
		}
	}
}

// BenchmarkAvro reads a record of about 200 bytes.
func BenchmarkAvro(b *testing.B) {
	r := readerOf(b, bridge.Schema{Text: `{"type":"record","name":"quote","fields":[
		{"name":"symbol","type":"string"},{"name":"bid","type":"double"},{"name":"ask","type":"double"},{"name":"size","type":"long"},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},{"name":"venue","type":["null","string"]},
		{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},{"name":"note","type":"string"}]}`})
	value := []byte{8, 'A', 'C', 'M', 'E'}
	value = append(value, 0, 0, 0, 0, 0, 0x40, 0x59, 0x40, 0, 0, 0, 0, 0, 0x60, 0x59, 0x40, 0x90, 0x4e, 0x80, 0xa0, 0xab, 0xfe, 0xf9, 0x62, 2, 8, 'X', 'E', 'T', 'R', 4, 0x0f, 0xda)
	value = append(append(value, 0x98, 0x02), strings.Repeat("n", 140)...)
	var out []byte
	b.ReportAllocs()
	b.SetBytes(int64(len(value)))
	for b.Loop() {
		var err error
		if out, err = r.AppendJSON(out[:0], value); err != nil {
			b.Fatal(err)
		}
	}
}
