package schemafiles

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tidewire/tidewire/internal/protoschema"
)

const (
	proto3     = `syntax = "proto3"; `
	stopProto  = `package rail; message Stop { optional int32 id = 1; extensions 100 to 199; } `
	trackProto = `package rail; import "stop.proto"; extend Stop { optional string track = 101; }`
	lateStop   = "\xa2\x06\x04late\xaa\x06\x024B\x08\x01"
)

func TestExtensions(t *testing.T) {
	files := map[string]string{
		"stop.proto": stopProto + `extend Stop { optional string note = 100; }`, "agency.proto": trackProto, "build/agency.proto": "// A copy.\n" + trackProto,
		"b.proto": `package b; import "stop.proto"; message Car { extensions 1; extend rail.Stop { repeated Car cars = 102; } }`,
		"a.proto": `package a; import "b.proto"; extend b.Car { optional bool quiet = 1; }`,
	}
	set := writeFolder(t, map[string]string{"all.binpb": string(descriptorSet(t, files, "stop.proto", "agency.proto", "b.proto", "a.proto"))})
	for _, root := range []string{writeFolder(t, files), set + "/all.binpb"} {
		typ := mustLoad(t, root, "protobuf:rail.Stop")
		for written, want := range map[string]string{
			lateStop:               `{"id":1,"[rail.note]":"late","[rail.track]":"4B"}`,
			"\xb2\x06\x02\x08\x01": `{"[b.Car.cars]":[{"[a.quiet]":true}]}`,
		} {
			wantJSON(t, typ, written, want)
			wantJSON(t, typ.ForKeys(), written, want)
			if got, err := typ.Encode([]byte(want)); string(got) != written {
				t.Errorf("%s gives %q, %v", want, got, err)
			}
			if written == lateStop { // Go writes extensions first, but a key has all fields in the order of their numbers.
				written = "\x08\x01\xa2\x06\x04late\xaa\x06\x024B"
			}
			if got, err := typ.ForKeys().EncodeKey([]byte(want)); string(got) != written {
				t.Errorf("the key %s gives %q, %v", want, got, err)
			}
		}
		wantJSON(t, typ, "\x08\x01\xa8\x06\x07", `{"id":1}`) // The producer has a number in place of the track.
		wantJSON(t, typ, "\xaa\x06\x01\xe9", "{\"[rail.track]\":\"\ufffd\"}")
		if model, _ := json.Marshal(typ.Model()); !strings.Contains(string(model), "[a.quiet]") || typ.Skipped() != nil {
			t.Errorf("the model is %s, and %v is skipped", model, typ.Skipped())
		}
	}
}

// A projection lists names, so no name may get the content of another field. The node starts all the same.
func TestExtensionsThatAreLeftOut(t *testing.T) {
	for _, c := range []struct{ stop, other, why string }{
		{stopProto, `package bus; import "stop.proto"; extend rail.Stop { optional string driver = 101; }`, "same number"},
		{stopProto, strings.Replace(trackProto, "101", "100", 1), "same number or name"},
	} {
		typ := mustLoad(t, writeFolder(t, map[string]string{"stop.proto": c.stop, "agency.proto": trackProto, "other.proto": c.other}), "protobuf:rail.Stop")
		wantJSON(t, typ, lateStop, `{"id":1}`)
		wantError(t, errors.Join(typ.Skipped()...), "rail.track in agency.proto", c.why)
	}
	typ := mustLoad(t, writeFolder(t, map[string]string{"stop.proto": stopProto, "agency.proto": `import "absent.proto"; ` + trackProto}), "protobuf:rail.Stop")
	wantError(t, errors.Join(typ.Skipped()...), "agency.proto", "absent.proto")

	// Only a descriptor can give a field such a name.
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(descriptorSet(t, map[string]string{"stop.proto": stopProto, "a.proto": trackProto}, "stop.proto", "a.proto"), &set); err != nil {
		t.Fatal(err)
	}
	set.File[0].MessageType[0].Field[0].JsonName = proto.String("[rail.track]")
	encoded, _ := proto.Marshal(&set)
	wantJSON(t, mustLoad(t, writeFolder(t, map[string]string{"set": string(encoded)})+"/set", "protobuf:rail.Stop"), lateStop, `{"[rail.track]":1}`)

	renamed := strings.Replace(trackProto, "101", `101 [json_name = "id"]`, 1)
	got, _ := mustLoad(t, writeFolder(t, map[string]string{"stop.proto": stopProto, "agency.proto": renamed}), "protobuf:rail.Stop").Decode([]byte(lateStop), true)
	if strings.Contains(string(got), `"id":"4B"`) {
		t.Errorf("an extension has the name of a field: %s", got)
	}
}

func wideOneof(members int) string {
	text := proto3 + `package fleet; enum Switch { SWITCH_POSITION_UNKNOWN = 0; } message Value { oneof kind { int32 number = 1;`
	for i := 2; i <= members; i++ {
		text += fmt.Sprintf("Switch position_of_switch_%d = %[1]d;", i)
	}
	return text + `} } message Reading { int32 signal = 1; Value value = 2; } message Report { repeated Reading readings = 1; }`
}

func TestWideOneof(t *testing.T) {
	typ := mustLoad(t, writeFolder(t, map[string]string{"report.proto": wideOneof(60)}), "protobuf:fleet.Report")
	want := `{"readings":[` + strings.Repeat(`,{"signal":7,"value":{"number":42}}`, 150)[1:] + `]}`
	wantJSON(t, typ, strings.Repeat("\x0a\x06\x08\x07\x12\x02\x08\x2a", 150), want)
}

// The digests are those of release 4f2380a1. Nodes share nothing with it for a type that it converts differently.
func TestDigestsOfTheRelease(t *testing.T) {
	const option = `import "google/protobuf/descriptor.proto"; extend google.protobuf.FieldOptions { optional bool secret = 5000; }`
	for _, c := range []struct {
		message, released string
		files             map[string]string
		isSame            bool
	}{
		{"rail.Stop", "06348224ef3db692", map[string]string{"stop.proto": stopProto}, true},
		{"rail.Stop", "8b174f59a3aa1657", map[string]string{"stop.proto": stopProto + option}, true},
		{"rail.Stop", "06348224ef3db692", map[string]string{"stop.proto": stopProto, "bus.proto": `package bus; message Stop { extensions 1; } extend Stop { optional bool a = 1; }`}, true},
		{"rail.Stop", "06348224ef3db692", map[string]string{"stop.proto": stopProto, "agency.proto": trackProto}, false},
		{"rail.Stop", "cee5705991a08f87", map[string]string{"stop.proto": stopProto + `extend Stop { optional string note = 100; }`}, false},
		{"fleet.Report", "539668215bb5552d", map[string]string{"report.proto": wideOneof(5)}, true},
		{"fleet.Report", "d41ca57dbbf8d9d2", map[string]string{"report.proto": wideOneof(14)}, false},
		{"fleet.Report", "26145fb691c90967", map[string]string{"report.proto": wideOneof(60)}, false},
		{"M", "60f8fe7aef9d704a", map[string]string{"a/m.proto": `import "c.proto"; message M {}`, "c.proto": `message Top {}`, "a/c.proto": `message Near {}`}, true},
	} {
		if got := mustLoad(t, writeFolder(t, c.files), "protobuf:"+c.message).Digest; (got == c.released) != c.isSame {
			t.Errorf("%s: the digest is %s", c.released, got)
		}
	}
	digest := func(track string) string {
		return mustLoad(t, writeFolder(t, map[string]string{"stop.proto": stopProto, "agency.proto": track}), "protobuf:rail.Stop").Digest
	}
	if digest(trackProto) == digest(strings.Replace(trackProto, "string", "bytes", 1)) {
		t.Error("a change of an extension keeps the digest")
	}
}

func TestLengthDelimitedRecords(t *testing.T) {
	const order = proto3 + `package shop; message Order { string customer = 1; int32 cents = 2; string note = 3; }`
	typ := mustLoad(t, writeFolder(t, map[string]string{"order.proto": order}), "protobuf:shop.Order")
	for customer := range 30 {
		for note := range 200 {
			want := fmt.Sprintf(`{"customer":%q,"cents":%d,"note":%q}`, strings.Repeat("anna ", 6)[:customer], 1+note, strings.Repeat("ring twice, ", 17)[:note])
			body, err := typ.Encode([]byte(want))
			if err != nil {
				t.Fatal(err)
			}
			wantJSON(t, typ, string(body), want)
			if got, err := typ.Decode(append(body[:len(body):len(body)], 0x20, 1), true); string(got) != want {
				t.Fatalf("%x with a newer field gives %s, %v", body, got, err)
			}
			delimited := protowire.AppendBytes(nil, body)
			withInt := append([]byte{0, 0, 0, byte(len(body))}, body...)
			for _, written := range [][]byte{delimited, bytes.Repeat(delimited, 2), withInt, append([]byte{0}, withInt...)} {
				if got, err := typ.Decode(written, false); !errors.Is(err, protoschema.ErrLengthPrefix) {
					t.Fatalf("%x gives %s, %v", written, got, err)
				}
			}
		}
	}
	// The tag 0x10 is also the length of the rest, which is a message too.
	wantJSON(t, typ, "\x10\x1a\x1a\x0d"+"ring twice, t", `{"customer":"","cents":26,"note":"ring twice, t"}`)
}

func TestImportsAreFound(t *testing.T) {
	const money, other = proto3 + `package shop; message Money { int32 cents = 1; }`, proto3 + `package shop; message Money { int32 pence = 1; }`
	const name = proto3 + `package users; message Name { string text = 1; }`
	for what, c := range map[string]struct {
		imports string
		files   []string
	}{
		"beside":                   {"common.proto", []string{"team/orders/common.proto", money, "users/common.proto", name}},
		"the top before beside":    {"common.proto", []string{"team/orders/common.proto", other, "common.proto", money}},
		"beside, another at top":   {"common.proto", []string{"team/orders/common.proto", money, "common.proto", name}},
		"at the top, as released":  {"common.proto", []string{"team/orders/common.proto", name, "common.proto", money}},
		"above":                    {"shop/money.proto", []string{"team/shop/money.proto", money, "old/shop/money.proto", other}},
		"the nearest vendored":     {"shop/money.proto", []string{"team/vendor/shop/money.proto", money, "vendor/shop/money.proto", other}},
		"the longest match":        {"shop/money.proto", []string{"vendor/shop/money.proto", money, "money.proto", other}},
		"under another prefix":     {"example.com/api/shop/money.proto", []string{"third_party/shop/money.proto", money, "v2/money.proto", name}},
		"copies":                   {"shop/money.proto", []string{"a/shop/money.proto", money, "b/shop/money.proto", "// Built.\n" + money}},
		"copies under two names":   {"a/money.proto b/money.proto", []string{"a/money.proto", money, "b/money.proto", "// Built.\n" + money}},
		"Google's, vendored":       {"google/type/more.proto", []string{"vendor/google/type/more.proto", money}},
		"one name for two imports": {"common.proto users/user.proto", []string{"team/orders/common.proto", money, "users/common.proto", name, "users/user.proto", "/* é */\timport 'common' '.proto'; message User { optional users.Name name = 1; }"}},
	} {
		t.Run(what, func(t *testing.T) {
			order := proto3 + `package shop; message Order { string state = 1; Money total = 2; }`
			for name := range strings.FieldsSeq(c.imports) {
				order += fmt.Sprintf("import %q;", name)
			}
			files := map[string]string{"team/orders/order.proto": order}
			for i := 0; i < len(c.files); i += 2 {
				files[c.files[i]] = c.files[i+1]
			}
			wantJSON(t, mustLoad(t, writeFolder(t, files), "protobuf:shop.Order"), paidOrder, paidJSON)
		})
	}
}

func TestCopyOfTheWholeFolder(t *testing.T) {
	files := shop()
	for name, text := range shop() {
		files["build/resources/"+name], files["target/"+name] = text, text
	}
	for format, written := range map[string]string{"protobuf:shop.Order": paidOrder, "avro:shop.Trip": paidTrip} {
		typ := mustLoad(t, writeFolder(t, files), format)
		wantJSON(t, typ, written, paidJSON)
		if typ.Digest != mustLoad(t, writeFolder(t, shop()), format).Digest {
			t.Errorf("copies change the digest of %s", format)
		}
	}
}

func TestMissingFileOfOptions(t *testing.T) {
	for name, advice := range map[string]string{
		"buf/validate/validate.proto":                   "buf export buf.build/bufbuild/protovalidate",
		"github.com/gogo/protobuf/gogoproto/gogo.proto": "buf export buf.build/gogo/protobuf",
		"acme/options.proto":                            "copy it from its project",
	} {
		_, err := loadType(writeFolder(t, map[string]string{"m.proto": `import "` + name + `"; message M { optional int32 a = 1 [(some.rule) = 1]; }`}), "protobuf:M")
		wantError(t, err, "m.proto:1:", name, advice, "descriptor set")
	}
}
