package schemafiles

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

const (
	moneyProto = "syntax = \"proto3\";\npackage shop;\n// An amount in €.\nmessage Money { int32 cents = 1; }\n"
	orderProto = "syntax = \"proto3\";\npackage shop;\nimport \"shop/money.proto\";\nmessage Note { bool ok = 1; }\n" +
		"message Order { string state = 1; Money total = 2; message Line { repeated int32 sizes = 1; } }\n"
	moneyAvro = `{"type":"record","name":"shop.Money","fields":[{"name":"cents","type":"int"}]}`
	tripAvro  = `// A ride.
{"type":"record","name":"Trip","namespace":"shop", /* "Money" is in
another file. */ "fields":[{"name":"state","type":"string","doc":"see http://wiki"},
{"name":"total","type":"Money"}]}`

	paidOrder = "\x0a\x04paid\x12\x02\x08\x2a"
	paidTrip  = "\x08paid\x54"
	paidJSON  = `{"state":"paid","total":{"cents":42}}`
)

// shop returns the usual files, changed by pairs of a path and a text. An empty text removes a file.
func shop(changes ...string) map[string]string {
	files := map[string]string{"shop/money.proto": moneyProto, "shop/order.proto": orderProto, "money.avsc": moneyAvro, "trip.avsc": tripAvro}
	for i := 0; i < len(changes); i += 2 {
		files[changes[i]] = changes[i+1]
		if changes[i+1] == "" {
			delete(files, changes[i])
		}
	}
	return files
}

func withTip(record string) string {
	return strings.TrimSuffix(record, "]}") + `,{"name":"tip","type":"int","default":0}]}`
}

func loadType(root, format string) (*Type, error) {
	set, err := Load(root)
	if err != nil {
		return nil, err
	}
	encoding, name, _ := strings.Cut(format, ":")
	return set.Type(Encoding(encoding), name, false)
}

func mustLoad(t *testing.T, root, format string) *Type {
	t.Helper()
	typ, err := loadType(root, format)
	if err != nil {
		t.Fatal(err)
	}
	return typ
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want an error with %q", err, part)
		}
	}
}

func wantJSON(t *testing.T, typ *Type, written, want string) {
	t.Helper()
	if got, err := typ.Decode([]byte(written), false); err != nil || string(got) != want {
		t.Errorf("%q gives %s, %v; want %s", written, got, err, want)
	}
}

func TestBothDirections(t *testing.T) {
	dir := writeFolder(t, shop("id.avsc", `"long"`, "blob.avsc", `"bytes"`, "name.avsc", `"string"`, "events.avsc", `["shop.Money","shop.Trip"]`,
		"tree.avsc", `{"type":"record","name":"a.Tree","fields":[{"name":"k","type":"Kind"},{"name":"next","type":["null","Tree","Kind"]}]}`,
		"kind.avsc", `[{"type":"enum","name":"Kind","symbols":["X"]}]`))
	header := mustLoad(t, dir, "avro:shop.Trip").versions[0].header
	for _, c := range []struct{ format, written, json string }{
		{"protobuf:shop.Order", paidOrder, paidJSON},
		{"protobuf:shop.Order", "", `{"state":""}`},
		{"protobuf:shop.Order.Line", "\x0a\x02\x01\x02", `{"sizes":[1,2]}`},
		{"avro:shop.Trip", paidTrip, paidJSON},
		{"avro-single-object:shop.Trip", header + paidTrip, paidJSON},
		{"avro-raw:shop.Trip", paidTrip, paidJSON},
		{"avro:id.avsc", "\x54", "42"},
		{"avro:blob.avsc", "\x04hi", `"aGk="`},
		{"avro:name.avsc", "\x04hi", `"hi"`},
		{"avro:events.avsc", "\x02" + paidTrip, paidJSON},
		{"avro:a.Tree", "\x00\x02\x00\x04\x00", `{"k":"X","next":{"k":"X","next":"X"}}`},
	} {
		typ := mustLoad(t, dir, c.format)
		wantJSON(t, typ, c.written, c.json)
		encodeKey := func(json []byte) ([]byte, error) { return typ.EncodeKey(bytes.Trim(json, `"`)) }
		for _, encode := range []func([]byte) ([]byte, error){typ.Encode, encodeKey} {
			if got, err := encode([]byte(c.json)); got == nil || string(got) != c.written || typ.CheckPublish(got, true) != nil {
				t.Errorf("%s: %s gives %q, %v; want %q", c.format, c.json, got, err, c.written)
			}
		}
		if typ.Model() == nil {
			t.Errorf("%s has no model", c.format)
		}
	}
}

// Users of other programs that read schema files have reported each of these.
func TestFoldersOfOtherProjects(t *testing.T) {
	const head, withAny = `syntax = "proto3"; package a; `, `import "google/protobuf/any.proto"; message M { google.protobuf.Any x = 1; }`
	const anyMoney, one = "\x0a\x11\x0a\x0b/shop.Money\x12\x02\x08\x2a", "\x0a\x02\x08\x01"
	for _, c := range []struct{ name, text, other, written, json string }{
		{"an Any that is imported", `import "shop/money.proto"; ` + withAny, "", anyMoney, `{"x":{"@type":"/shop.Money","cents":42}}`},
		{"an Any that is not imported", withAny, "", anyMoney, `{"x":{"@type":"/shop.Money","value":"CCo="}}`},
		{"a leading dot", `import "shop/money.proto"; message M { .shop.Money x = 1; }`, "", one, `{"x":{"cents":1}}`},
		{"a file named like Google's", `import "wrappers.proto"; message M { Int32Value x = 1; }`, head + `message Int32Value { int32 value = 1; }`, one, `{"x":{"value":1}}`},
		{"a name in two packages", `message M { bool x = 1; }`, `package b; message M {}`, "\x08\x01", `{"x":true}`},
		{"a service that the parser refuses", `message M {}`, head + `service S { rpc R(b.stream.Q) returns (M); }`, "", `{}`},
		{"a newer edition in another file", `message M {}`, `edition = "2024"; message More {}`, "", `{}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			wantJSON(t, mustLoad(t, writeFolder(t, shop("a/m.proto", head+c.text, "a/wrappers.proto", c.other)), "protobuf:a.M"), c.written, c.json)
		})
	}
}

func TestRecordsThatDoNotMatch(t *testing.T) {
	dir := writeFolder(t, shop())
	for _, c := range []struct{ format, written, want string }{
		{"protobuf:shop.Order", paidJSON, "does not match shop.Order in shop/order.proto"},
		{"protobuf:shop.Order", "\x08\x01", "field 1 does not have the type of shop.Order.state"},
		{"protobuf:shop.Order", "\x12\x03\x0a\x01x", "shop.Money.cents"},
		{"protobuf:shop.Order", "\x00\x00\x00\x00\x07\x00" + paidOrder, "the format schema"},
		{"avro:shop.Trip", paidTrip + "\x02", "left over"},
		{"avro:shop.Trip", "\x00\x00\x00\x00\x07" + paidTrip, "the format schema"},
		{"avro:shop.Trip", singleObjectMarker + "12345678" + paidTrip, "fingerprint 3132333435363738"},
		{"avro:shop.Trip", "Obj\x01\x02\x16avro.schema", "container file"},
		{"avro-raw:shop.Trip", "\x00\x00\x00\x00\x07" + paidTrip, "the format schema"},
		{"avro-raw:shop.Trip", "\x00\x00\x00\x00\x07", "left over"},
		{"avro-raw:shop.Trip", mustLoad(t, dir, "avro:shop.Trip").versions[0].header + paidTrip, "does not match"},
		{"avro-single-object:shop.Trip", paidTrip, "avro:shop.Trip"},
	} {
		_, err := mustLoad(t, dir, c.format).Decode([]byte(c.written), false)
		wantError(t, err, c.want)
	}
}

// Each record is valid plain Avro too, in which the field shown has the content of the field hidden.
func TestHeaderIsNotTakenForFieldsIfSomeAreHidden(t *testing.T) {
	const user = `{"type":"record","name":"User","fields":[{"name":"id","type":%s},{"name":"shown","type":"string"},{"name":"hidden","type":"string"}]}`
	for id, written := range map[string]string{
		`"long"`:                                singleObjectMarker + "\x1e2345678" + "\x02\x00\x0esecre\x02t",
		`{"type":"fixed","name":"Id","size":4}`: "\x00\x00\x00\x00\x16" + "abcd\x00\x0esecre\x02t",
		`{"type":"fixed","name":"Id","size":5}`: containerMagic + "x\x02s\x02h",
	} {
		dir := writeFolder(t, shop("user.avsc", fmt.Sprintf(user, id)))
		typ, raw := mustLoad(t, dir, "avro:User"), mustLoad(t, dir, "avro-raw:User")
		plain, err := typ.Decode([]byte(written), false)
		if err != nil {
			t.Errorf("without hidden fields: %v", err)
		}
		_, err = typ.Decode([]byte(written), true)
		wantError(t, err, "avro-raw:User")
		wantError(t, typ.CheckPublish([]byte(written), true), "avro-raw:User")
		if got, err := raw.Decode([]byte(written), true); string(got) != string(plain) || raw.CheckPublish([]byte(written), true) != nil {
			t.Errorf("avro-raw gives %s, %v; want %s, and that it can be published", got, err, plain)
		}
	}
}

func TestPublisherCannotSpellAHeader(t *testing.T) {
	const key = `{"type":"record","name":"Key","fields":[{"name":"a","type":{"type":"fixed","name":"A","size":10}},{"name":"b","type":"bytes"}]}`
	typ := mustLoad(t, writeFolder(t, shop("key.avsc", key)), "avro:Key")
	wantError(t, typ.CheckPublish([]byte(typ.versions[0].header+"\x14123456789\x00"), false), "avro-raw:Key")
}

func TestAvroVersions(t *testing.T) {
	headerWith := func(changes ...string) string {
		return mustLoad(t, writeFolder(t, shop(changes...)), "avro:shop.Trip").versions[0].header
	}
	typ := mustLoad(t, writeFolder(t, shop("trip-next.avsc", withTip(tripAvro), "money-next.avsc", withTip(moneyAvro))), "avro:shop.Trip")
	wantJSON(t, typ, paidTrip, paidJSON)
	wantJSON(t, typ, headerWith()+paidTrip, paidJSON)
	wantJSON(t, typ, paidTrip+"\x02\x04", `{"state":"paid","total":{"cents":42,"tip":1},"tip":2}`)
	wantJSON(t, typ, headerWith("trip.avsc", withTip(tripAvro))+paidTrip+"\x02", `{"state":"paid","total":{"cents":42},"tip":1}`)
	wantJSON(t, typ, headerWith("money.avsc", withTip(moneyAvro))+paidTrip+"\x02", `{"state":"paid","total":{"cents":42,"tip":1}}`)
	_, err := typ.Decode([]byte(paidTrip+"\x02"), false)
	wantError(t, err, "differently", "trip.avsc and trip-next.avsc")

	for _, c := range []struct{ name, writer, other string }{
		{"shop.Trip", "trip.avsc", "trip_v2.avsc"},
		{"shop.Trip", "trip.avsc", "v1/trip.avsc"},
		{"shop.Trip", "trip-10.avsc", "trip-9.avsc"},
		{"trip-9.avsc", "trip-9.avsc", "trip.avsc"},
	} {
		typ := mustLoad(t, writeFolder(t, shop("trip.avsc", "", c.writer, withTip(tripAvro), c.other, tripAvro)), "avro:"+c.name)
		wantJSON(t, typ, paidTrip, paidJSON)
		if got, err := typ.Encode([]byte(paidJSON)); string(got) != paidTrip+"\x00" {
			t.Errorf("%v: a publish gives %q, %v", c, got, err)
		}
	}
}

// The numbers are from SchemaNormalization.parsingFingerprint64 of Avro 1.12.1 for Java.
func TestFingerprints(t *testing.T) {
	for text, want := range map[string]int64{
		`{"type":"int","logicalType":"date"}`: 8247732601305521295,
		`{"type":"error","namespace":"a","name":"R","doc":"x","fields":[{"name":"m","type":{"type":"map","values":{"type":"array","items":["null","R"]}}},
		{"type":{"size":2,"type":"fixed","name":"b.F"},"name":"f"},{"name":"e","default":"X","type":{"type":"enum","name":"E","namespace":"","symbols":["X","Y"]}}]}`: 3370347435726924069,
	} {
		header := mustLoad(t, writeFolder(t, shop("x.avsc", text)), "avro:x.avsc").versions[0].header
		if got := int64(binary.LittleEndian.Uint64([]byte(header[2:]))); got != want {
			t.Errorf("%s: %d, want %d", text, got, want)
		}
	}
}

func TestMistakesAreLocated(t *testing.T) {
	const order, trip = "protobuf:shop.Order", "avro:shop.Trip"
	replace := func(path, old, now string) map[string]string {
		return shop(path, strings.ReplaceAll(shop()[path], old, now))
	}
	for _, c := range []struct {
		format      string
		files       map[string]string
		place, hint string
	}{
		{"protobuf:order", shop(), `no Protobuf message "order"`, "Similar names: shop.Order"},
		{"avro:Journey", shop(), `no Avro type "Journey"`, "It has shop.Money, shop.Trip"},
		{"avro:trips.avsc", shop(), "no Avro file", "Similar names: trip.avsc"},
		{order, replace("shop/order.proto", "money.", "mony."), "shop/order.proto:3:", "Similar names: shop/money.proto"},
		{order, replace("shop/order.proto", "Money", "Mony"), "shop/order.proto:5:", "Similar names: shop.Money"},
		{order, replace("shop/money.proto", "int32", "Cents"), "shop/money.proto:4:", "Cents"},
		{order, replace("shop/order.proto", "= 2", "= 1"), "shop/order.proto:5:", "same tag"},
		{order, replace("shop/money.proto", "= 1", ""), "shop/money.proto:4:", "cents"},
		{order, replace("shop/money.proto", "shop;", `shop; import "shop/order.proto";`), "shop/order.proto", "imports itself"},
		{order, shop("order copy.proto", "package shop; message Order {}"), "order copy.proto and shop/order.proto", "keep only"},
		{order, shop("shop/money.proto", "", "a/shop/money.proto", moneyProto, "b/shop/money.proto", moneyProto+"message More {}"), "order.proto:3:", "several files"},
		{order, shop("new.proto", "package shop; message Order {"), "new.proto:1:", "syntax error"},
		{order, replace("shop/order.proto", "message Order", "mesage Order"), "shop/order.proto:5:", "no Protobuf message"},
		{trip, replace("money.avsc", "Money", "Monies"), "trip.avsc:4:", "no file defines the type shop.Money"},
		{trip, replace("trip.avsc", "string", "String"), "trip.avsc:3:", "string"},
		{trip, replace("trip.avsc", "}]", "},]"), "trip.avsc:4:", "not JSON"},
		{trip, replace("trip.avsc", "fields", "field"), "trip.avsc:2:", "lacks its fields"},
	} {
		_, err := loadType(writeFolder(t, c.files), c.format)
		wantError(t, err, c.place, c.hint)
	}
}

func TestDigest(t *testing.T) {
	digests := func(changes ...string) [2]string {
		dir := writeFolder(t, shop(changes...))
		return [2]string{mustLoad(t, dir, "protobuf:shop.Order").Digest, mustLoad(t, dir, "avro:shop.Trip").Digest}
	}
	// Nodes store these, and compare them with those of other releases.
	want := [2]string{"75e8a9d480185eee", "695c26da786f9659"}
	same := digests("shop/money.proto", "// New.\n"+moneyProto, "trip.avsc", strings.Replace(tripAvro, "wiki", "docs", 1), "other.proto", `import "absent.proto";`)
	if got := digests(); got != want || same != want {
		t.Errorf("%q, and with other comments %q; want %q", got, same, want)
	}
	if got := digests("shop/money.proto", strings.Replace(moneyProto, "cents", "pence", 1), "money.avsc", withTip(moneyAvro)); got[0] == want[0] || got[1] == want[1] {
		t.Errorf("a change of an import keeps a digest: %q", got)
	}
}

// The digests are those of release 0.9.0. A type keeps its digest if and only if its records give the same JSON as
// there.
func TestDigestOfAPrimitiveType(t *testing.T) {
	for _, c := range []struct {
		text, released string
		isSame         bool
	}{
		{`"string"`, "96d15360b9947be7", true},
		{`{"type":"bytes","logicalType":"decimal","precision":4}`, "01b9a085961eeabc", true},
		{`{"type":"bytes","logicalType":"big-decimal"}`, "5fb7877303c13263", true},
		{`"bytes"`, "ded9ef90497862f6", false},
		{`{"type":"bytes","logicalType":"other"}`, "7a26ae93f96c44b6", false},
	} {
		if got := mustLoad(t, writeFolder(t, shop("x.avsc", c.text)), "avro:x.avsc").Digest; (got == c.released) != c.isSame {
			t.Errorf("%s has the digest %s, and had %s", c.text, got, c.released)
		}
	}
}

func descriptorSet(t testing.TB, files map[string]string, paths ...string) []byte {
	var set descriptorpb.FileDescriptorSet
	for _, path := range paths {
		descriptor, _, err := parseProto(file{path, files[path]})
		if err != nil {
			t.Fatal(err)
		}
		set.File = append(set.File, descriptor)
	}
	encoded, err := proto.Marshal(&set)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func TestDescriptorSet(t *testing.T) {
	dir := writeFolder(t, map[string]string{
		"whole": string(descriptorSet(t, shop(), "shop/money.proto", "shop/order.proto")), "part": string(descriptorSet(t, shop(), "shop/order.proto")), "json": `{"file":[]}`,
	})
	wantJSON(t, mustLoad(t, dir+"/whole", "protobuf:shop.Order"), paidOrder, paidJSON)
	for name, want := range map[string]string{"part": "imports shop/money.proto", "json": "binary descriptor set", "hole": "Similar names: whole", "": "name its file"} {
		_, err := loadType(dir+"/"+name, "protobuf:shop.Order")
		wantError(t, err, want)
	}
}

// The set lacks Google's file, as it does without --include_imports.
func TestImportsInADescriptorSet(t *testing.T) {
	files := shop("old.proto", `import public "moved.proto";`, "moved.proto", `import public "shop/money.proto";`, "m.proto",
		`syntax = "proto3"; import "old.proto"; import "google/protobuf/timestamp.proto"; message M { shop.Money x = 1; google.protobuf.Timestamp at = 2; }`)
	dir := writeFolder(t, map[string]string{"all.desc": string(descriptorSet(t, files, "m.proto", "old.proto", "moved.proto", "shop/money.proto"))})
	wantJSON(t, mustLoad(t, dir+"/all.desc", "protobuf:M"), "\x0a\x02\x08\x01\x12\x02\x08\x01", `{"x":{"cents":1},"at":"1970-01-01T00:00:01Z"}`)
}

// In proto2, protoc only warns of such names. With one name for both, a projection could not hide either field.
func TestConflictingNamesInADescriptorSet(t *testing.T) {
	files := shop("m.proto", `message M { optional int32 foo_bar = 1; optional int32 fooBar = 2; }`)
	dir := writeFolder(t, map[string]string{"all.desc": string(descriptorSet(t, files, "m.proto"))})
	wantJSON(t, mustLoad(t, dir+"/all.desc", "protobuf:M"), "\x08\x01\x10\x02", `{"foo_bar":1,"fooBar":2}`)
}

// No file and no record may cause a panic, or give anything but JSON. Hidden fields only make a type refuse more.
func FuzzFiles(f *testing.F) {
	f.Add([]byte(orderProto), moneyProto, []byte(paidOrder))
	f.Add([]byte(`package shop; message Order { extensions 1 to 9; }`), `import "a.proto"; extend shop.Order { optional string state = 1; }`, []byte(paidOrder))
	f.Add([]byte(tripAvro), moneyAvro, []byte(paidTrip))
	f.Add(descriptorSet(f, shop(), "shop/money.proto", "shop/order.proto"), "", []byte(paidOrder))
	f.Fuzz(func(t *testing.T, content []byte, imported string, record []byte) {
		set, err := parseDescriptorSet(content)
		if err != nil {
			set = newSet([]file{{"a.proto", textOf(content)}, {"shop/money.proto", imported}, {"a.avsc", textOf(content)}, {"b.avsc", imported}})
		}
		for encoding, name := range map[Encoding]string{Protobuf: "shop.Order", Avro: "a.avsc"} {
			typ, err := set.Type(encoding, name, false)
			if err != nil {
				continue
			}
			got, err := typ.Decode(record, false)
			if err == nil && !json.Valid(got) {
				t.Errorf("%s gives %q", encoding, got)
			}
			if strict, err := typ.Decode(record, true); err == nil && string(strict) != string(got) {
				t.Errorf("%s gives %q, and with hidden fields %q", encoding, got, strict)
			}
		}
	})
}
