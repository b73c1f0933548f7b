package schema

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/tidewire/tidewire/bridge"
)

var plans = bridge.Schema{Type: "PROTOBUF", Text: `package google.protobuf.test;
	import "google/protobuf/any.proto"; import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
	import "google/protobuf/duration.proto"; import "google/protobuf/field_mask.proto";
	message M { optional Times times = 1; optional By by = 2; optional Struct struct = 3; optional Value value = 4; optional Any any = 5;
		optional Timestamp at = 6; optional int32 n = 7; extensions 8 to 9; message N { repeated int32 n = 1; } }
	message Times { repeated Timestamp due = 1; } message By { map<string, Duration> wait = 1; }
	extend M { repeated FieldMask masks = 8; repeated Any all = 9; }`}

func TestValueWithoutAJSONFormIsNullInItsListOrMap(t *testing.T) {
	r, err := newProtobuf(plans)
	if err != nil {
		t.Fatal(err)
	}
	const late, m = `{ seconds: 316516204800 }`, "google.protobuf.test.M"
	for text, want := range map[string]string{
		`times { due { seconds: 1 } due ` + late + ` due {} }`:                         `{"times":{"due":["1970-01-01T00:00:01Z",null,"1970-01-01T00:00:00Z"]}}`,
		`by { wait { key: "a" value { seconds: 1 nanos: -1 } } wait { key: "b" } }`:    `{"by":{"wait":{"a":null,"b":"0s"}}}`,
		`[google.protobuf.test.masks] { paths: "A" } [google.protobuf.test.masks] { }`: `{"[google.protobuf.test.masks]":[null,""]}`,

		`struct { fields { key: "a" value { number_value: nan } } fields { key: "b" value { number_value: 1 } } fields { key: "c" } }`: `{"struct":{"a":null,"b":1,"c":null}}`,
		`value { list_value { values { bool_value: true } values { list_value { values { number_value: -inf } } } } }`:                 `{"value":[true,[null]]}`,

		`any { [x/` + m + `] { n: 1 at ` + late + ` times { due ` + late + ` } } }`:      `{"any":{"@type":"x/` + m + `","times":{"due":[null]},"n":1}}`,
		`any { [x/google.protobuf.Struct] { fields { key: "a" } } }`:                     `{"any":{"@type":"x/google.protobuf.Struct","value":{"a":null}}}`,
		`[google.protobuf.test.all] { [x/google.protobuf.Timestamp] ` + late + ` }`:      `{"[google.protobuf.test.all]":[null]}`,
		`[google.protobuf.test.all] { type_url: "x/` + m + `.N" value: "\x0a\x01\x80" }`: `{"[google.protobuf.test.all]":[null]}`,
		`at ` + late + ` value { number_value: nan } any { type_url: "y" value: "a" }`:   `{"any":{"@type":"y","value":"YQ=="}}`,
	} {
		message := dynamicpb.NewMessage(r.file.Messages().Get(0))
		if err := (prototext.UnmarshalOptions{Resolver: r.resolver()}).Unmarshal([]byte(text), message); err != nil {
			t.Fatal(text, err)
		}
		value, err := proto.MarshalOptions{}.MarshalAppend([]byte{0}, message)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := r.AppendJSON(nil, value); string(got) != want {
			t.Errorf("%s gives %s, %v, want %s", text, got, err, want)
		}
	}
}

// If each Any were written on trial before it is written, this record would take 2^100 steps.
func TestValueWithoutAJSONFormInManyAnys(t *testing.T) {
	value := []byte{0x22, 0} // This is a Value of no kind.
	for range 100 {
		url := protowire.AppendString([]byte{0x0a}, "/google.protobuf.test.M")
		value = protowire.AppendBytes([]byte{0x2a}, protowire.AppendBytes(append(url, 0x12), value))
	}
	if got, err := readerOf(t, plans).AppendJSON(nil, append([]byte{0}, value...)); strings.Count(string(got), "@type") != 100 {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestNullInAListOfMessagesIsNotPublished(t *testing.T) {
	checkPublishes(t, `import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
		message M { repeated google.protobuf.Timestamp due = 1; map<string, M> by = 2; repeated google.protobuf.Value values = 3; }`,
		protobufPublish{`{"due":[null]}`, "!due[0]: a list or map of google.protobuf.Timestamp cannot hold null"},
		protobufPublish{`{"by":{"a":null}}`, "!by.a: a list or map of M cannot hold null"},
		protobufPublish{`{"due":null,"values":[null]}`, "1a020800"},
	)
}
