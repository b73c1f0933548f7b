package schema

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

var orders = bridge.Schema{
	Type: "PROTOBUF",
	Text: `syntax = "proto3";
import "shop/money.proto"; import "confluent/meta.proto"; import "google/protobuf/timestamp.proto"; import "google/type/date.proto";
message Order {
  enum State { NEW = 0; PAID = 1; }
  message Line { string sku = 1; int64 count = 2; }
  int64 id = 1 [(confluent.field_meta).doc = "the number"];
  State state = 2; repeated Line lines = 3; shop.Money total = 4; google.protobuf.Timestamp made_at = 5; map<string, Line> by_name = 6; bytes raw = 7;
}
message Other { google.type.Date day = 1; }`,
	References: []bridge.SchemaReference{{Name: "shop/money.proto", Text: `syntax = "proto3"; package shop; message Money { int64 cents = 1; }`}},
}

// Confluent's serializers write a path in front of a message, which says which message of the file
// it is: 00 for the first one, otherwise the number of steps and then each step, as zigzag varints.
func TestProtobuf(t *testing.T) {
	r := readerOf(t, orders)
	for value, want := range map[string]string{
		"00" + "0807":           `{"id":"7","state":"NEW","lines":[],"byName":{},"raw":""}`,
		"0200" + "1001":         `{"id":"0","state":"PAID","lines":[],"byName":{},"raw":""}`,
		"040000" + "0a0161":     `{"sku":"a","count":"0"}`,
		"0202" + "0a0308e70f":   `{"day":{"year":2023,"month":0,"day":0}}`,
		"00" + "2202080a2a0008": "",
		"0204":                  "", // there are two messages
		"01":                    "",
		"":                      "",
		"feffffff0f" + "00":     "",
	} {
		b, err := hex.DecodeString(value)
		if err != nil {
			t.Fatal(err)
		}
		got, err := r.AppendJSON([]byte("before"), b)
		if (err != nil) != (want == "") || string(got) != "before"+want {
			t.Errorf("%s: %s %v, want %s", value, got, err, want)
		}
	}
	// An empty message takes few bytes, but its JSON has the names of its fields.
	line, _ := hex.DecodeString("00" + strings.Repeat("1a00", 100_000))
	if got, err := r.AppendJSON(nil, line); err != nil || len(got) > 100_000*30 {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	wide := readerOf(t, bridge.Schema{Type: "PROTOBUF", Text: `syntax = "proto3"; message A { repeated B b = 1; } message B { int32 ` + strings.Repeat("long", 200) + ` = 1; }`})
	many, _ := hex.DecodeString("00" + strings.Repeat("0a00", 100_000))
	if got, err := wide.AppendJSON(nil, many); err == nil {
		t.Errorf("it became %d bytes", len(got))
	}
}

func FuzzProtobuf(f *testing.F) {
	r := readerOf(f, orders)
	f.Add([]byte{0, 8, 7, 0x1a, 3, 0x0a, 1, 'a'})
	f.Fuzz(func(t *testing.T, value []byte) {
		if got, err := r.AppendJSON(nil, value); err == nil && !jsontext.Valid(got) {
			t.Errorf("%x became %s", value, got)
		}
	})
}

func TestJSONSchemaValues(t *testing.T) {
	r := readerOf(t, bridge.Schema{Type: "JSON", Text: `{"type":"object"}`})
	if got, err := r.AppendJSON(nil, []byte(" {\"a\": 1}\n")); err != nil || string(got) != `{"a": 1}` {
		t.Errorf("%s %v", got, err)
	}
	if _, err := r.AppendJSON(nil, []byte("{")); err == nil {
		t.Error("invalid JSON was accepted")
	}
}

func BenchmarkProtobuf(b *testing.B) {
	r := readerOf(b, orders)
	value, _ := hex.DecodeString("00" + "0807" + "1001" + "1a050a01611002" + "2202080a" + "3a1000000000000000000000000000000000")
	var out []byte
	b.ReportAllocs()
	for b.Loop() {
		var err error
		if out, err = r.AppendJSON(out[:0], value); err != nil {
			b.Fatal(err)
		}
	}
}

const anything = `syntax = "proto3"; package shop;
import "google/protobuf/any.proto"; import "google/protobuf/timestamp.proto"; import "google/type/money.proto"; import "buf/validate/validate.proto";
message Order {
  option (buf.validate.message).cel = {id: "x"};
  string id = 1 [(buf.validate.field).string.min_len = 1, json_name = "ID"];
  google.type.Money price = 2; google.protobuf.Timestamp at = 3; google.protobuf.Any more = 4; repeated google.protobuf.Any all = 5;
}`

// The node reads what Java's serializers write. If a field cannot be shown as JSON, only that field
// is left out.
func TestProtobufThatOthersTake(t *testing.T) {
	r := readerOf(t, bridge.Schema{Type: "PROTOBUF", Text: anything})
	text := func(s string) string { return hex.EncodeToString(append([]byte{byte(len(s))}, s...)) }
	for value, want := range map[string]string{
		"0a0161" + "1207" + "0a03455552" + "1001":                     `{"ID":"a","price":{"currencyCode":"EUR","units":"1","nanos":0},"all":[]}`,
		"0a0161" + "2208" + "0a" + text("x/y") + "1201ff":             `{"ID":"a","more":{"@type":"x/y","value":"/w=="},"all":[]}`,
		"0a0161" + "220d" + "0a" + text("/shop.Order"):                `{"ID":"a","more":{"@type":"/shop.Order","ID":"","all":[]},"all":[]}`,
		"0a0161" + "1a0a" + "08ffffffffffffffff7f":                    `{"ID":"a","all":[]}`,                                // a time in the year 292 billion
		"0a0161" + "2a05" + "0a" + text("x/y") + "2a031201ff":         `{"ID":"a","all":[{"@type":"x/y","value":""},null]}`, // one has bytes and no type
		"0a0161" + "9a0603616263" + "1a02" + "0801" + "1a02" + "1001": `{"ID":"a","at":"1970-01-01T00:00:01.000000001Z","all":[]}`,
	} {
		b, err := hex.DecodeString("00" + value)
		if err != nil {
			t.Fatal(value, err)
		}
		if got, err := r.AppendJSON(nil, b); err != nil || string(got) != want {
			t.Errorf("%s: %s %v, want %s", value, got, err, want)
		}
	}
	latin1 := append([]byte{0, 0x0a, 4}, "caf\xe9"...)
	if got, err := r.AppendJSON(nil, latin1); err != nil || string(got) != "{\"ID\":\"caf\ufffd\",\"all\":[]}" || latin1[6] != 0xe9 {
		t.Errorf("%s %v", got, err)
	}
	inAny := slices.Concat([]byte{0, 0x22, 21, 0x0a, 11}, []byte("/shop.Order"), []byte{0x12, 6, 0x0a, 4}, []byte("caf\xe9"))
	if got, err := r.AppendJSON(nil, inAny); err != nil || !strings.Contains(string(got), "\"caf\ufffd\"") {
		t.Errorf("%s %v", got, err)
	}
	// The content of each Any counts for the limit, however deeply they are nested.
	any := func(in []byte) []byte {
		b := append([]byte{0x0a, 11}, "/shop.Order"...)
		b = append(protowire.AppendVarint(append(b, 0x12), uint64(len(in))), in...)
		return append(protowire.AppendVarint([]byte{0x22}, uint64(len(b))), b...)
	}
	deep := append([]byte{0x0a, 0x80, 0x80, 4}, bytes.Repeat([]byte("x"), 1<<16)...)
	for range 100 {
		deep = any(deep)
	}
	wide := bytes.Repeat([]byte{0x2a, 13, 0x0a, 11, '/', 's', 'h', 'o', 'p', '.', 'O', 'r', 'd', 'e', 'r'}, 100)
	for name, c := range map[string]struct {
		value []byte
		want  error
	}{"deep": {deep, errTooLong}, "wide": {wide, nil}} {
		if _, err := r.AppendJSON(nil, append([]byte{0}, c.value...)); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

// Java's registries and serializers accept some schemas that protoc refuses. Kafka Connect and Wire
// write such schemas.
func TestProtobufSchemasThatJavaTakes(t *testing.T) {
	const money = `syntax = "proto3"; package shop; message Money { int64 units = 1; }`
	for schema, want := range map[string]string{
		`message M { string foo_bar = 1; string fooBar = 2; string other_one = 3; }`:        `{"foo_bar":"a","fooBar":"","otherOne":""}`,
		`message M { string a = 1 [json_name = "x"]; string b = 2 [json_name = "x"]; }`:     `{"a":"a","b":""}`,
		`message M { string a = 1; E e = 2; enum E { ONE = 1; E_ONE = 2; } }`:               `{"a":"a","e":"ONE"}`,
		`option java_nothing = 1; message M { string a = 1 [jstype = JS_STRING, x = y]; }`:  `{"a":"a"}`,
		`import "a.proto"; import "b.proto"; message M { string a = 1; shop.Money m = 2; }`: `{"a":"a"}`,
	} {
		r := readerOf(t, bridge.Schema{Type: "PROTOBUF", Text: `syntax = "proto3"; ` + schema, References: []bridge.SchemaReference{
			{Name: "a.proto", Text: money}, {Name: "b.proto", Text: money}, // one file with two names
		}})
		if got, err := r.AppendJSON(nil, []byte{0, 10, 1, 'a'}); err != nil || string(got) != want {
			t.Errorf("%s: %s %v, want %s", schema, got, err, want)
		}
	}
}

// A few bytes may become much JSON, or have to be read many times.
func TestProtobufThatGrows(t *testing.T) {
	var names strings.Builder
	for i := range 100 {
		fmt.Fprintf(&names, "string a_long_name_of_a_field_%d = %d; ", i, i+1)
	}
	entries := []byte{0} // without values: the library adds an empty one to each
	for i := range 1000 {
		entries = protowire.AppendBytes(append(entries, 10), protowire.AppendVarint([]byte{8}, uint64(i)))
	}
	groups := slices.Concat([]byte{0}, bytes.Repeat([]byte{11}, 200), bytes.Repeat([]byte{16, 1}, 10_000), bytes.Repeat([]byte{12}, 200))
	for _, c := range []struct {
		schema string
		value  []byte
		want   error
	}{
		{`syntax = "proto3"; message M { map<int32, N> m = 1; } message N { ` + names.String() + `}`, entries, errTooLong},
		{`edition = "2023"; message M { M m = 1 [features.message_encoding = DELIMITED]; int32 n = 2; }`, groups, errTooMuch},
	} {
		scan := protobufScan{left: forRecord(c.value)}
		r, err := newProtobuf(bridge.Schema{Text: c.schema})
		if err != nil {
			t.Fatal(err)
		}
		if err := scan.message(r.file.Messages().Get(0), c.value[1:], 0); !errors.Is(err, c.want) {
			t.Errorf("%.40s: %v, want %v", c.schema, err, c.want)
		}
	}
}

// Apicurio's serializers write the name of the type in front of a message, where Confluent's write
// a path. Older clients for Python and .NET encode the path differently, and clients for JavaScript
// leave it out.
func TestProtobufOfOtherSerializers(t *testing.T) {
	r := readerOf(t, orders)
	for value, want := range map[string]string{
		"070a054f72646572" + "0807": `{"id":"7","state":"NEW",`, "070a054f74686572" + "0a0308e70f": `{"day":{"year":2023,"month":0,"day":0}}`,
		"0807" + "1001": `{"id":"7","state":"PAID",`, "1001": `{"id":"0","state":"PAID",`, "1a030a0161": `{"id":"0","state":"NEW","lines":[{"sku":"a"`,
		"0100" + "0807": `{"id":"7","state":"NEW",`, "0101" + "0a0308e70f": `{"day":{"year":2023,"month":0,"day":0}}`,
	} {
		b, _ := hex.DecodeString(value)
		if got, err := r.AppendJSON(nil, b); err != nil || !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: %s %v, want %s", value, got, err, want)
		}
	}
	for _, value := range []string{"070a054e6f626f64" + "0807", "0807" + "7001", "0a0161"} {
		b, _ := hex.DecodeString(value)
		if got, err := r.AppendJSON(nil, b); err == nil {
			t.Errorf("%s: %s", value, got)
		}
	}
}

// Some clients register the descriptor of a file instead of its text, and some registries return it
// unchanged.
func TestProtobufDescriptors(t *testing.T) {
	described := func(text string, more ...bridge.SchemaReference) string {
		file, err := compileProtobuf(bridge.Schema{Text: `syntax = "proto3"; ` + text, References: more}, false)
		if err != nil {
			t.Fatal(err)
		}
		d := protodesc.ToFileDescriptorProto(file)
		for _, f := range d.MessageType[0].Field {
			f.JsonName = nil // as Python leaves it out
		}
		b, err := proto.Marshal(d)
		if err != nil {
			t.Fatal(err)
		}
		return base64.StdEncoding.EncodeToString(b)
	}
	money := bridge.SchemaReference{Name: "money.proto", Text: described(`package shop; message Money { int64 in_cents = 1; }`)}
	s := bridge.Schema{Type: "PROTOBUF", References: []bridge.SchemaReference{money}, Text: described(`import "money.proto"; import "google/protobuf/timestamp.proto";
		message Order { shop.Money the_total = 1; google.protobuf.Timestamp made_at = 2; }`, money)}
	value, err := writerFor(t, s)([]byte(`{"theTotal":{"inCents":"7"},"madeAt":"2023-11-14T22:13:20Z"}`))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := readerOf(t, s).AppendJSON(nil, value); err != nil || string(got) != `{"theTotal":{"inCents":"7"},"madeAt":"2023-11-14T22:13:20Z"}` {
		t.Errorf("%s %v", got, err)
	}
	describe(t, s)
}

// Each record has a value that JSON writes in a special way, and a publish of that JSON gives the same bytes.
func TestProtobufIsPublishedBack(t *testing.T) {
	s := bridge.Schema{Type: "PROTOBUF", Text: `import "google/protobuf/any.proto"; import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
		import "google/protobuf/duration.proto"; import "google/protobuf/field_mask.proto"; import "more.proto"; enum E { A = 1; }
		message M { optional float f = 1; optional E e = 2; optional google.protobuf.Any any = 3; optional google.protobuf.Value v = 4;
		optional google.protobuf.Timestamp at = 5; optional google.protobuf.Duration d = 6; optional google.protobuf.FieldMask mask = 7;
		optional group Part = 8 { optional bool ok = 1; } optional Base base = 9; }`,
		References: []bridge.SchemaReference{{Name: "more.proto", Text: `message Base { extensions 1; } extend Base { optional sint64 n = 1; }`}},
	}
	for value, want := range map[string]string{
		"0d0000c07f": `{"f":"NaN"}`, "0d000080ff": `{"f":"-Infinity"}`, "0d00000080": `{"f":-0}`, "1001": `{"e":"A"}`,
		"1a080a03782f791201ff": `{"any":{"@type":"x/y","value":"/w=="}}`, "1a050a03782f79": `{"any":{"@type":"x/y","value":""}}`, "1a00": `{"any":{}}`,
		"22020800": `{"v":null}`, "2a0d08ff82d1ffaf0710ff93ebdc03": `{"at":"9999-12-31T23:59:59.999999999Z"}`,
		"32070880bcaece9709": `{"d":"315576000000s"}`, "3a050a03615f62": `{"mask":"aB"}`, "43080144": `{"part":{"ok":true}}`, "4a020801": `{"base":{"[n]":"-1"}}`,
	} {
		b, _ := hex.DecodeString("00" + value)
		if got, err := readerOf(t, s).AppendJSON(nil, b); string(got) != want {
			t.Errorf("%s: %s %v, want %s", value, got, err, want)
		}
		if got, err := writerFor(t, s)([]byte(want)); !bytes.Equal(got, b) {
			t.Errorf("%s: %x %v, want %x", want, got, err, b)
		}
	}
}

// Keys and rows have no extensions, as in release 4f2380a1. The names of extensions and oneofs count for the budget.
func TestProtobufExtensionsOfARegistry(t *testing.T) {
	long := strings.Repeat("long", 200)
	r, err := newProtobuf(bridge.Schema{Text: `message M { optional int32 id = 1; repeated M all = 2; oneof o { bool a` + long + ` = 3; } extensions 4 to 5; }
		extend M { optional bool ok = 4; optional bool ` + long + ` = 5; }`})
	if err != nil {
		t.Fatal(err)
	}
	value := []byte{0, 8, 1, 0x20, 1}
	if got, err := r.AppendKeyJSON(nil, value); string(got) != `{"id":1,"all":[]}` || !r.ShowsMore() {
		t.Errorf("the key is %s, %v", got, err)
	}
	if got, err := r.AppendRow(nil, value); err != nil || strings.Contains(string(got), "ok") {
		t.Errorf("the row is %s, %v", got, err)
	}
	for _, tag := range []byte{0x18, 0x28} {
		many := bytes.Repeat([]byte{0x12, 2, tag, 1}, 1000)
		scan := r.scanOf(many)
		if err := scan.message(r.file.Messages().Get(0), many, 0); !errors.Is(err, errTooLong) {
			t.Errorf("tag %x: %v", tag, err)
		}
	}
}

// Release 4f2380a1 withheld records with many messages that have many unset fields, so nodes must know those schemas.
func TestSchemasThatShowMoreThanTheRelease(t *testing.T) {
	name := strings.Repeat("a", wideBytes)
	for text, want := range map[string]bool{
		`message M { repeated N n = 1; } message N { oneof o { bool ` + name + ` = 1; } }`:                                 true,
		`message M { map<int32, N> n = 1; } message N { optional O o = 1; } message O { optional bool ` + name + ` = 1; }`: true,
		`message M { optional N n = 1; } message N { oneof o { bool ` + name + ` = 1; } }`:                                 false,
		`message M { repeated M m = 1; optional M next = 2; repeated bool ` + name + ` = 3; }`:                             false,
	} {
		r, err := newProtobuf(bridge.Schema{Text: text})
		if err != nil || r.ShowsMore() != want {
			t.Errorf("%s: %v, want %v", text, err, want)
		}
	}
}
