package schema

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// drawProtobuf makes a schema with everything that Protobuf has: nested messages, maps, oneofs,
// enums, groups, and the types that have a JSON form of their own.
func drawProtobuf(t *rapid.T) bridge.Schema {
	old := rapid.Bool().Draw(t, "proto2")
	const messages = 3
	types := []string{
		"int32", "uint64", "sint64", "fixed32", "double", "float", "bool", "string", "bytes", "M0", "M1", "M2", "E0",
		"google.protobuf.Any", "google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.Timestamp", "google.protobuf.Duration",
		"google.protobuf.FieldMask", "google.protobuf.Int64Value", "google.protobuf.ListValue", "google.type.Money", "google.protobuf.Empty",
		"google.protobuf.NullValue", "google.protobuf.DoubleValue", "google.protobuf.FloatValue", "google.protobuf.BytesValue",
	}
	var text strings.Builder
	fmt.Fprintf(&text, "syntax = \"%s\";\n", map[bool]string{true: "proto2", false: "proto3"}[old])
	for _, name := range []string{
		"google/protobuf/any", "google/protobuf/struct", "google/protobuf/timestamp", "google/protobuf/duration", "google/protobuf/field_mask",
		"google/protobuf/wrappers", "google/protobuf/empty", "google/type/money", "shop/nobody/has/this",
	} {
		fmt.Fprintf(&text, "import \"%s.proto\";\n", name)
	}
	fmt.Fprintf(&text, "enum E0 { ZERO = 0; ONE = 1; MINUS = -1; }\n")
	for m := range messages {
		fmt.Fprintf(&text, "message M%d {\n", m)
		for n := range rapid.IntRange(0, 6).Draw(t, "fields") {
			kind := rapid.SampledFrom(types).Draw(t, "type")
			field := fmt.Sprintf("%s a_field_%d = %d [(nobody.knows) = {a: 1}];\n", kind, n, n+1)
			switch shape := rapid.IntRange(0, 5).Draw(t, "shape"); {
			case shape == 0:
				fmt.Fprintf(&text, "repeated %s", field)
			case shape == 1:
				key := rapid.SampledFrom([]string{"string", "int32", "bool", "uint64"}).Draw(t, "key")
				fmt.Fprintf(&text, "map<%s, %s> a_field_%d = %d;\n", key, kind, n, n+1)
			case shape == 2:
				fmt.Fprintf(&text, "oneof o%d { %s string other_%[1]d = %[3]d; }\n", n, field, n+11)
			case shape == 3 && old:
				fmt.Fprintf(&text, "optional group G%d = %d { optional %s x = 1; }\n", n, n+1, kind)
			case shape == 4 && old:
				fmt.Fprintf(&text, "required %s", field)
			case old || shape == 3:
				fmt.Fprintf(&text, "optional %s", field)
			default:
				text.WriteString(field)
			}
		}
		if old {
			fmt.Fprintf(&text, "extensions 100 to 199; extend M%d {\n", m)
			for n := range rapid.IntRange(0, 2).Draw(t, "extensions") {
				label, kind := rapid.SampledFrom([]string{"optional", "repeated"}).Draw(t, "label"), rapid.SampledFrom(types).Draw(t, "type")
				fmt.Fprintf(&text, "%s %s an_extension_%d = %d;\n", label, kind, n, n+101)
			}
			text.WriteString("optional group More = 100 { optional int32 x = 1; } }\n")
		}
		text.WriteString("}\n")
	}
	return bridge.Schema{Type: "PROTOBUF", Text: text.String()}
}

// drawMessage fills a message. With special, it also draws values that models do not describe, such as NaN.
func drawMessage(t *rapid.T, r *protobufReader, m protoreflect.Message, depth int, special bool) {
	if m.Descriptor().FullName() == "google.protobuf.Any" {
		name := rapid.SampledFrom([]protoreflect.FullName{
			"M0", "M1", "M2", "google.protobuf.Any", "google.protobuf.Empty", "google.protobuf.Value", "google.protobuf.Duration", "google.protobuf.FloatValue",
		}).Draw(t, "in Any")
		found, err := r.types.FindMessageByName(name)
		if err != nil {
			t.Fatal(err)
		}
		inner := dynamicpb.NewMessage(found.Descriptor())
		if depth > 0 {
			drawMessage(t, r, inner, depth-1, special)
		}
		value, err := proto.MarshalOptions{AllowPartial: true}.Marshal(inner)
		if err != nil {
			t.Fatal(err)
		}
		if special && rapid.Bool().Draw(t, "unknown type") {
			name = "nobody.Knows"
		}
		m.Set(m.Descriptor().Fields().ByNumber(1), protoreflect.ValueOfString("type.googleapis.com/"+string(name)))
		m.Set(m.Descriptor().Fields().ByNumber(2), protoreflect.ValueOfBytes(value))
		return
	}
	one := func(f protoreflect.FieldDescriptor, empty func() protoreflect.Value) protoreflect.Value {
		n := rapid.SampledFrom([]int64{
			0, 1, -1, 7, 999, math.MaxInt32, math.MinInt64, math.MaxInt64,
			999_999_999, -999_999_999, -62_135_596_800, 253_402_300_799, 315_576_000_000, -315_576_000_000, // These limit times and durations.
		}).Draw(t, "number")
		fraction := float64(n) / 3
		if special && (f.Kind() == protoreflect.FloatKind || f.Kind() == protoreflect.DoubleKind) {
			fraction = rapid.OneOf(rapid.Float64(), rapid.SampledFrom([]float64{
				math.NaN(), math.Inf(1), math.Inf(-1), math.Copysign(0, -1), 1e20, 1 << 63, math.MaxFloat32, math.MaxFloat64,
				math.SmallestNonzeroFloat32, math.SmallestNonzeroFloat64,
			})).Draw(t, "fraction")
		}
		switch f.Kind() {
		case protoreflect.BoolKind:
			return protoreflect.ValueOfBool(n > 0)
		case protoreflect.EnumKind:
			if !special {
				n = max(-1, min(n, 1))
			}
			return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
		case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
			return protoreflect.ValueOfInt32(int32(n))
		case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
			return protoreflect.ValueOfUint32(uint32(n))
		case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
			return protoreflect.ValueOfInt64(n)
		case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
			return protoreflect.ValueOfUint64(uint64(n))
		case protoreflect.FloatKind:
			return protoreflect.ValueOfFloat32(float32(fraction))
		case protoreflect.DoubleKind:
			return protoreflect.ValueOfFloat64(fraction)
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(rapid.SampledFrom([]string{"", "a", "é\n\"", "a_b", "a.b_c", "<\x00\u2028😀"}).Draw(t, "text"))
		case protoreflect.BytesKind:
			return protoreflect.ValueOfBytes([]byte{0, byte(n)})
		}
		v := empty()
		if depth > 0 {
			drawMessage(t, r, v.Message(), depth-1, special)
		}
		return v
	}
	var fields []protoreflect.FieldDescriptor
	for i := range m.Descriptor().Fields().Len() {
		fields = append(fields, m.Descriptor().Fields().Get(i))
	}
	for i := range m.Descriptor().Extensions().Len() {
		fields = append(fields, dynamicpb.NewExtensionType(m.Descriptor().Extensions().Get(i)).TypeDescriptor())
	}
	for _, f := range fields {
		if !rapid.Bool().Draw(t, "set") {
			continue
		}
		switch {
		case f.IsMap():
			entries := m.Mutable(f).Map()
			entries.Set(one(f.MapKey(), nil).MapKey(), one(f.MapValue(), entries.NewValue))
		case f.IsList():
			elements := m.Mutable(f).List()
			elements.Append(one(f, elements.NewElement))
		default:
			m.Set(f, one(f, func() protoreflect.Value { return m.NewField(f) }))
		}
	}
}

// withoutNulls removes the nulls of decoded JSON if they may stand for values without a JSON form, which models do
// not describe.
func withoutNulls(v any, hasValueWithoutForm bool) any {
	if !hasValueWithoutForm {
		return v
	}
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = withoutNulls(v[i], true)
		}
		return slices.DeleteFunc(v, func(element any) bool { return element == nil })
	case map[string]any:
		for name, value := range v {
			if v[name] = withoutNulls(value, true); value == nil {
				delete(v, name)
			}
		}
	}
	return v
}

// checkProtobuf checks that a message becomes the same JSON as with Protobuf's own library, if that
// can write it. Any bytes become JSON within the budget, or an error.
func checkProtobuf(t *rapid.T) {
	s := drawProtobuf(t)
	r, err := newProtobuf(s)
	if err != nil {
		t.Fatalf("%s%v", s.Text, err)
	}
	contained, err := Reader(s)
	if err != nil {
		t.Fatal(err)
	}
	m := dynamicpb.NewMessage(r.file.Messages().Get(0))
	special := rapid.Bool().Draw(t, "special values")
	drawMessage(t, r, m, 3, special)
	value, err := proto.MarshalOptions{AllowPartial: true}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	read := func(value []byte) []byte {
		got, err := contained.AppendJSON(nil, append([]byte{0}, value...))
		if err == nil && !jsontext.Valid(got) || len(got) > roomFor(value)+maxGrowth {
			t.Fatalf("%s%x became %s", s.Text, value, got)
		}
		return got
	}
	got := read(value)
	if got == nil {
		_, err := contained.AppendJSON(nil, append([]byte{0}, value...))
		t.Fatalf("%s%x cannot be read: %v", s.Text, value, err)
	}
	described, err := ModelOf(s, "x")
	if err != nil {
		t.Fatal(err)
	}
	as := protojson.MarshalOptions{AllowPartial: true, EmitDefaultValues: true, Resolver: r.types}
	text, errOfLibrary := as.Marshal(m)
	if v, err := jsonschema.UnmarshalJSON(bytes.NewReader(got)); err != nil {
		t.Fatal(err)
	} else if err := compileModel(t, described).Validate(withoutNulls(v, errOfLibrary != nil)); err != nil && !special {
		t.Fatalf("%s%s does not fit its model: %v", s.Text, got, err)
	}
	if errOfLibrary == nil {
		var want bytes.Buffer
		if err := json.Compact(&want, text); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want.Bytes()) {
			t.Fatalf("%s%x became\n%s, want\n%s", s.Text, value, got, &want)
		}
	}
	// Apps can publish the JSON that they get, unless Google's libraries refuse it too.
	isRightlyRefused := func(why string) bool {
		return strings.Contains(why, "required") || errOfLibrary != nil && strings.Contains(why, "cannot hold null") ||
			special && r.file.Syntax() == protoreflect.Proto2 && strings.Contains(why, "the closed enum E0")
	}
	write, err := newWriter(s)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := write(got); err == nil && !bytes.Equal(read(again[1:]), got) {
		t.Fatalf("%s%s was published and becomes %s", s.Text, got, read(again[1:]))
	} else if err != nil && !isRightlyRefused(err.Error()) {
		t.Fatalf("%s%s cannot be published: %v", s.Text, got, err)
	} else if err == nil && errOfLibrary == nil {
		// The library's own round trip is the reference, because JSON has only one NaN, null and empty mask.
		want := dynamicpb.NewMessage(m.Descriptor())
		if err := (protojson.UnmarshalOptions{Resolver: r.types}).Unmarshal(text, want); err != nil {
			t.Fatal(err)
		}
		published := dynamicpb.NewMessage(m.Descriptor())
		if err := (proto.UnmarshalOptions{Resolver: r.types}).Unmarshal(again[1:], published); err != nil || !proto.Equal(published, want) {
			t.Fatalf("%s%s was published as %x: %v", s.Text, got, again, err)
		}
	}
	for range 5 {
		changed := bytes.Clone(value)
		for range rapid.IntRange(1, 4).Draw(t, "changes") {
			i := rapid.IntRange(0, len(changed)).Draw(t, "at")
			switch rapid.IntRange(0, 2).Draw(t, "change") {
			case 0:
				changed = append(changed[:i:i], append([]byte{rapid.Byte().Draw(t, "byte")}, changed[i:]...)...)
			case 1:
				changed = changed[:i]
			default:
				changed = protowire.AppendTag(changed, protowire.Number(rapid.IntRange(1, 6).Draw(t, "field")), protowire.BytesType)
				changed = protowire.AppendBytes(changed, value[:min(i, len(value))])
			}
		}
		read(changed)
	}
}

func TestProtobufAgainstTheLibrary(t *testing.T) { rapid.Check(t, checkProtobuf) }

func FuzzProtobufSchemas(f *testing.F) { fuzzDrawn(f, checkProtobuf) }
