package schema

import (
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// protobufWriter returns a writer for the first message of the file. Producers use that one if a
// topic has a single type.
func protobufWriter(s bridge.Schema, keys bool) (writer, error) {
	r, err := newProtobuf(s)
	if err != nil {
		return nil, err
	}
	first, err := messageIn(r.file, "")
	if err != nil {
		return nil, err
	}
	return r.writer(first, "\x00", keys), nil
}

// writer returns a writer that puts path before each message of a type: see protobufReader.message.
func (r *protobufReader) writer(which protoreflect.MessageDescriptor, path string, keys bool) writer {
	from := protojson.UnmarshalOptions{RecursionLimit: maxAvroDepth, Resolver: r.resolver()}
	return func(json []byte) ([]byte, error) {
		check := protobufCheck{left: forPublish(json), types: r.types, extensions: r.extensions}
		if err := check.message(which, json, 0); err != nil {
			return nil, err
		}
		m := dynamicpb.NewMessage(which)
		if err := from.Unmarshal(json, m); err != nil {
			// The error may start with the library's own position, such as "proto: (line 1:7): ".
			why := err.Error()
			if _, after, ok := strings.Cut(why, "): "); ok {
				why = after
			}
			return nil, &mismatchError{why: strings.TrimLeft(strings.TrimPrefix(why, "proto:"), " \u00a0")}
		}
		written, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte(path), m)
		if err == nil && keys {
			r.normalize(which, written[len(path):])
		}
		return written, err
	}
}

// protobufCheck examines JSON before the library reads it. It ignores errors that the library finds
// itself. It is needed because the library rounds whole numbers to the precision of a double, and
// because of the library's work: it measures a value again for each message around it, and reads
// the content of an Any again for each Any around it. The library also accepts any number for a closed enum.
type protobufCheck struct {
	left       *budget
	types      linker.Resolver
	extensions *extensions
}

// anySteps is how many more steps an Any costs than another message of its length.
const anySteps = 16

func (c *protobufCheck) message(m protoreflect.MessageDescriptor, json []byte, depth int) error {
	if depth > maxAvroDepth {
		return errTooDeep
	}
	if err := c.left.spend(1+len(json)/stepBytes, 0); err != nil {
		return err
	}
	switch m.FullName() {
	case "google.protobuf.Value", "google.protobuf.Struct", "google.protobuf.ListValue":
		return c.anything(json, depth)
	case "google.protobuf.DoubleValue", "google.protobuf.FloatValue":
		return c.value(m.Fields().ByNumber(1), json, depth)
	}
	if json[0] != '{' {
		return nil
	}
	if m.FullName() == "google.protobuf.Any" {
		if err := c.left.spend(anySteps*len(json)/stepBytes, 0); err != nil {
			return err
		}
		var err error
		if m, err = c.inAny(json); m == nil {
			return err
		}
		if wellKnown[m.FullName()] != nil {
			// Such a message has its JSON in a separate field.
			return eachNamed(json, "value", func(value []byte) error { return in("value", c.message(m, value, depth+1)) })
		}
	}
	return jsontext.EachField(json, func(quoted, value []byte) error {
		name, _ := jsontext.Unquote(quoted)
		f := m.Fields().ByJSONName(name)
		if f == nil {
			f = m.Fields().ByTextName(name)
		}
		if full, isExtension := strings.CutPrefix(name, "["); isExtension {
			f = c.extensions.byName[protoreflect.FullName(strings.TrimSuffix(full, "]"))]
		}
		if f == nil {
			return nil
		}
		return in(name, c.field(f, value, depth+1))
	})
}

// inAny returns the type of the message in an Any; nil if it is unknown.
func (c *protobufCheck) inAny(json []byte) (m protoreflect.MessageDescriptor, err error) {
	err = eachNamed(json, "@type", func(value []byte) error {
		if value[0] != '"' {
			return nil
		}
		url, _ := jsontext.Unquote(value)
		found, err := c.types.FindMessageByURL(url)
		if err != nil {
			return checkUnknownType(url)
		}
		m = found.Descriptor()
		return nil
	})
	return m, err
}

// eachNamed calls f with each value that an object has under a name, which may be written with escapes.
func eachNamed(object []byte, name string, f func(value []byte) error) error {
	return jsontext.EachField(object, func(quoted, value []byte) error {
		if found, _ := jsontext.Unquote(quoted); found != name {
			return nil
		}
		return f(value)
	})
}

func (c *protobufCheck) field(f protoreflect.FieldDescriptor, json []byte, depth int) error {
	switch {
	case f.IsMap() && json[0] == '{':
		return jsontext.EachField(json, func(quoted, value []byte) error {
			name, _ := jsontext.Unquote(quoted)
			return in(name, c.element(f.MapValue(), value, depth))
		})
	case f.IsList() && json[0] == '[':
		at := -1
		return jsontext.EachElement(json, func(value []byte) error {
			at++
			return in("["+strconv.Itoa(at)+"]", c.element(f, value, depth))
		})
	case f.IsMap() || f.IsList():
		return nil
	}
	return c.value(f, json, depth)
}

// element checks a value in a list or map. Apps get null there for a message without a JSON form, and may send it back.
func (c *protobufCheck) element(f protoreflect.FieldDescriptor, json []byte, depth int) error {
	if m := f.Message(); m != nil && m.FullName() != "google.protobuf.Value" && string(json) == "null" {
		return &mismatchError{why: "a list or map of " + string(m.FullName()) + " cannot hold null: remove it"}
	}
	return c.value(f, json, depth)
}

// checkEnum refuses a number that a closed enum lacks. Consumers would take it for an unknown field, and so see the
// default, or fail if the field is required.
func checkEnum(e protoreflect.EnumDescriptor, json []byte) error {
	if json[0] == '"' || !e.IsClosed() {
		return nil
	}
	n, err := strconv.ParseFloat(string(json), 64) // The library also accepts 7.0 and 7e0.
	if err != nil || e.Values().ByNumber(protoreflect.EnumNumber(n)) != nil {
		return nil
	}
	return want("a name or number that the closed enum "+string(e.FullName())+" defines", json)
}

// value checks a single value: a field, or an element of one.
func (c *protobufCheck) value(f protoreflect.FieldDescriptor, json []byte, depth int) error {
	if err := c.left.spend(depth, 0); err != nil {
		return err
	}
	kind := avroDouble
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return c.message(f.Message(), json, depth)
	case protoreflect.EnumKind:
		return checkEnum(f.Enum(), json)
	case protoreflect.FloatKind:
		kind = avroFloat
	case protoreflect.DoubleKind:
	default:
		return nil
	}
	if string(json) == `"-Infinity"` { // Without its quotes it would start like a number.
		return nil
	}
	if json[0] == '"' { // numbers may be strings
		json = json[1 : len(json)-1]
	}
	return exactly(kind, json)
}

// anything checks JSON of any form. Its numbers become doubles.
func (c *protobufCheck) anything(json []byte, depth int) error {
	if depth > maxAvroDepth {
		return errTooDeep
	}
	if err := c.left.spend(depth+len(json)/stepBytes, 0); err != nil {
		return err
	}
	inner := func(value []byte) error { return c.anything(value, depth+1) }
	switch json[0] {
	case '{':
		return jsontext.EachField(json, func(_, value []byte) error { return inner(value) })
	case '[':
		return jsontext.EachElement(json, inner)
	case '"':
		return nil
	}
	return exactly(avroDouble, json)
}

// exactly refuses a number that a float or double would change, apart from rounding its fraction.
func exactly(kind avroKind, json []byte) error {
	if len(json) == 0 || json[0] != '-' && (json[0] < '0' || json[0] > '9') {
		return nil
	}
	_, err := appendFloating(nil, kind, json)
	return err
}
