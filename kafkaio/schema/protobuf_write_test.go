package schema

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// A protobufPublish is JSON with the hexadecimal bytes that it must give, or "!" and the start of its refusal.
type protobufPublish struct{ json, want string }

// checkPublishes writes the message M of a schema, as a value and as a key, with a registry and with schema files.
func checkPublishes(t *testing.T, text string, publishes ...protobufPublish) {
	t.Helper()
	checkWrites(t, false, text, publishes...)
	checkWrites(t, true, text, publishes...)
}

func checkWrites(t *testing.T, keys bool, text string, publishes ...protobufPublish) {
	t.Helper()
	s := bridge.Schema{Type: "PROTOBUF", Text: text}
	plain, _, errOfPlain := NewPlainProtobuf(s, "M", nil)
	withRegistry, err := newWriterOf(s, keys)
	if err := errors.Join(errOfPlain, err); err != nil {
		t.Fatal(err)
	}
	withFiles := plain.values.write
	if keys {
		withFiles = plain.keys.write
	}
	for path, write := range map[string]writer{"00": withRegistry, "": withFiles} {
		for _, p := range publishes {
			got, err := write([]byte(p.json))
			why, isRefused := strings.CutPrefix(p.want, "!")
			if isRefused && (err == nil || !strings.HasPrefix(err.Error(), why)) || !isRefused && hex.EncodeToString(got) != path+p.want {
				t.Errorf("%s gives %x, %v, want %s", p.json, got, err, p.want)
			}
		}
	}
}

func hexOf(text string) string { return hex.EncodeToString([]byte(text)) }

func TestAnyOfABuiltInTypeNeedsItsImport(t *testing.T) {
	const (
		imports = `import "google/protobuf/any.proto";`
		message = `message M { optional google.protobuf.Any one = 1; repeated google.protobuf.Any list = 2;
			map<string, google.protobuf.Any> by = 3; extensions 4; } extend M { optional google.protobuf.Any more = 4; }`
		paid    = `{"@type":"/google.protobuf.StringValue","value":"paid"}`
		refusal = "to publish an Any with a google.protobuf.StringValue, import google/protobuf/wrappers.proto"
	)
	checkPublishes(t, imports+message,
		protobufPublish{`{"one":` + paid + `}`, "!one: " + refusal},
		protobufPublish{`{"list":[{},` + paid + `]}`, "!list[1]: " + refusal},
		protobufPublish{`{"by":{"a":` + paid + `}}`, "!by.a: " + refusal},
		protobufPublish{`{"[more]":` + paid + `}`, "![more]: " + refusal},
		protobufPublish{`{"one":{"@type":"/M","one":` + paid + `}}`, "!one.one: " + refusal},
		protobufPublish{`{"one":{"@type":"/google.protobuf.Any","value":` + paid + `}}`, "!one.value: " + refusal},
		protobufPublish{`{"one":` + strings.Replace(paid, "@", `\u0040`, 1) + `}`, "!one: " + refusal},
		protobufPublish{`{"one":{"@type":"/google.protobuf.Duration","value":"100s"}}`, "!one: to publish an Any"},
		protobufPublish{`{"one":{"@type":"/google.type.Decimal","value":"1250"}}`, "!one: to publish an Any"},
		protobufPublish{`{"one":{"@type":"/Other","value":"CAE="}}`, "0a0c0a06" + hexOf("/Other") + "12020801"},
		protobufPublish{`{"one":{"@type":1}}`, "!@type field value is not a string"},
	)
	checkPublishes(t, imports+`import "google/protobuf/wrappers.proto";`+message,
		protobufPublish{`{"one":` + paid + `}`, "0a260a1c" + hexOf("/google.protobuf.StringValue") + "12060a04" + hexOf("paid")},
		protobufPublish{`{"one":{"@type":"/google.protobuf.FloatValue","value":16777217}}`, "!one.value: want a number that a float"},
	)
}

// The refusal must name an import that helps, for every type whose JSON is in the field "value".
func TestImportsThatRefusalsName(t *testing.T) {
	for name := range wellKnown {
		if checkUnknownType("/"+string(name)) == nil {
			t.Errorf("the value of an unknown %s counts as Base64", name)
		}
	}
	for name, file := range filesOfAmbiguousTypes {
		r, err := newProtobuf(bridge.Schema{Text: `import "` + file + `";`})
		if err == nil {
			_, err = r.types.FindMessageByURL(name)
		}
		if err != nil {
			t.Errorf("%s is not in %s: %v", name, file, err)
		}
	}
}

func TestClosedEnumTakesOnlyItsNumbers(t *testing.T) {
	const refusal = "want a name or number that the closed enum E defines"
	checkPublishes(t, `import "google/protobuf/any.proto"; enum E { A = 1; B = -1; } extend M { optional E more = 6; }
		message M { optional E e = 1; repeated E list = 2 [packed = true]; map<int32, M> by = 3; optional google.protobuf.Any any = 4;
		optional group Part = 5 { oneof o { E e = 1; } } extensions 6; }`,
		protobufPublish{`{"e":1,"list":["A",1e0]}`, "080112020101"},
		protobufPublish{`{"e":null}`, ""},
		protobufPublish{`{"e":-1}`, "08ffffffffffffffffff01"},
		protobufPublish{`{"e":7}`, "!e: " + refusal},
		protobufPublish{`{"e":0}`, "!e: " + refusal},
		protobufPublish{`{"e":0.7e1}`, "!e: " + refusal},
		protobufPublish{`{"list":[1,7]}`, "!list[1]: " + refusal},
		protobufPublish{`{"by":{"1":{"e":7}}}`, "!by.1.e: " + refusal},
		protobufPublish{`{"part":{"e":7}}`, "!part.e: " + refusal},
		protobufPublish{`{"[more]":7}`, "![more]: " + refusal},
		protobufPublish{`{"any":{"@type":"/google.protobuf.Any","value":{"@type":"/M","e":7}}}`, "!any.value.e: " + refusal},
	)
	checkPublishes(t, `edition = "2023"; enum E { option features.enum_type = CLOSED; A = 0; } enum Open { B = 0; }
		message M { map<int32, E> by = 1; Open open = 2; }`,
		protobufPublish{`{"by":{"1":7}}`, "!by.1: " + refusal},
		protobufPublish{`{"open":7}`, "1007"},
	)
	checkPublishes(t, `syntax = "proto3"; enum E { A = 0; } message M { E e = 1; }`, protobufPublish{`{"e":7}`, "0807"})
}

func TestFieldsOfKeysAreInTheOrderOfTheirNumbers(t *testing.T) {
	const fields, sorted = `"user":"a","number":7`, "0a01611807"
	checkWrites(t, true, `import "google/protobuf/any.proto"; extend M { optional M more = 9; }
		message M { oneof late { bool flag = 10; } oneof owner { string user = 1; string team = 2; } optional int32 number = 3;
		repeated M list = 4; map<int32, M> by = 5; optional google.protobuf.Any any = 6;
		optional group Part = 7 { oneof o { bool a = 1; } optional bool b = 2; }
		repeated double d = 8 [packed = true]; extensions 9; optional float f = 11; }`,
		protobufPublish{`{` + fields + `}`, sorted},
		protobufPublish{`{"flag":true,"[more]":{` + fields + `},` + fields + `}`, sorted + "4a05" + sorted + "5001"},
		protobufPublish{`{"team":"b","list":[{` + fields + `},{}]}`, "120162" + "2205" + sorted + "2200"},
		protobufPublish{`{"by":{"1":{` + fields + `}}}`, "2a0908011205" + sorted},
		protobufPublish{`{"any":{"@type":"/M",` + fields + `}}`, "320b0a022f4d1205" + sorted},
		protobufPublish{`{"any":{"@type":"/X","value":"EAEIAQ=="}}`, "320a0a022f581204" + "10010801"},
		protobufPublish{`{"part":{"a":true,"b":true}}`, "3b080110013c"},
		protobufPublish{`{"d":[0,"NaN"],"f":"NaN"}`, "4210" + "0000000000000000" + "000000000000f87f" + "5d0000c07f"},
	)
}

func TestKeyWithAOneofHasTheBytesOfServices(t *testing.T) {
	const text = `syntax = "proto3"; message NoteId { oneof owner { string user = 1; string team = 2; } int32 number = 3; }`
	plain, _, err := NewPlainProtobuf(bridge.Schema{Type: "PROTOBUF", Text: text}, "NoteId", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := plain.EncodeKey([]byte(`{"user":"anna","number":7}`)); hex.EncodeToString(got) != "0a04616e6e611807" {
		t.Errorf("the key is %x, %v", got, err)
	}
}
