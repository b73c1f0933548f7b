package schema

import (
	"maps"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// wellKnown has the messages for which Protobuf's JSON has a special form.
var wellKnown = map[protoreflect.FullName]object{
	"google.protobuf.Timestamp":   {"type": "string", "format": "date-time"},
	"google.protobuf.Duration":    {"type": "string"},
	"google.protobuf.FieldMask":   {"type": "string"},
	"google.protobuf.Struct":      {"type": "object"},
	"google.protobuf.ListValue":   {"type": "array", "items": object{}},
	"google.protobuf.Value":       {},
	"google.protobuf.Any":         {"type": "object", "properties": object{"@type": object{"type": "string"}}},
	"google.protobuf.DoubleValue": {"type": "number", "format": "double"},
	"google.protobuf.FloatValue":  {"type": "number", "format": "float"},
	"google.protobuf.Int64Value":  {"type": "string", "format": "int64"},
	"google.protobuf.UInt64Value": {"type": "string", "format": "uint64"},
	"google.protobuf.Int32Value":  {"type": "integer", "format": "int32"},
	"google.protobuf.UInt32Value": {"type": "integer", "format": "uint32"},
	"google.protobuf.BoolValue":   {"type": "boolean"},
	"google.protobuf.StringValue": {"type": "string"},
	"google.protobuf.BytesValue":  {"type": "string", "contentEncoding": "base64"},
}

// message describes a message. None of its fields is required: a publish may leave out any of them,
// and records with older schemas lack newer fields.
func (b *modelBuilder) message(m protoreflect.MessageDescriptor) object {
	if form, ok := wellKnown[m.FullName()]; ok {
		return maps.Clone(form)
	}
	return b.named(m.FullName(), func() any {
		var properties orderedFields
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			properties = append(properties, field{f.JSONName(), withDoc(b.protobufField(f), commentOf(f))})
		}
		for _, f := range b.extensions.of(m) {
			properties = append(properties, field{f.JSONName(), b.protobufField(f)})
		}
		return withDoc(object{"type": "object", "properties": properties, "additionalProperties": false}, commentOf(m))
	}, string(m.Name()), string(m.FullName()))
}

func (b *modelBuilder) protobufField(f protoreflect.FieldDescriptor) object {
	switch {
	case f.IsMap():
		return object{"type": "object", "additionalProperties": b.protobufValue(f.MapValue())}
	case f.IsList():
		return object{"type": "array", "items": b.protobufValue(f)}
	}
	return b.protobufValue(f)
}

func (b *modelBuilder) protobufValue(f protoreflect.FieldDescriptor) object {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return b.message(f.Message())
	case protoreflect.EnumKind:
		e := f.Enum()
		if e.FullName() == "google.protobuf.NullValue" {
			return object{"type": "null"}
		}
		return b.named(e.FullName(), func() any {
			var names []string
			for i := range e.Values().Len() {
				names = append(names, string(e.Values().Get(i).Name()))
			}
			return withDoc(object{"type": "string", "enum": names}, commentOf(e))
		}, string(e.Name()), string(e.FullName()))
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return object{"type": "integer", "format": "int32"}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return object{"type": "integer", "format": "uint32"}
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return object{"type": "string", "format": "int64"}
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return object{"type": "string", "format": "uint64"}
	case protoreflect.FloatKind:
		return object{"type": "number", "format": "float"}
	case protoreflect.DoubleKind:
		return object{"type": "number", "format": "double"}
	case protoreflect.BytesKind:
		return object{"type": "string", "contentEncoding": "base64"}
	}
	return object{"type": "string"}
}

// commentOf returns the comments before and after a definition.
func commentOf(d protoreflect.Descriptor) string {
	at := d.ParentFile().SourceLocations().ByDescriptor(d)
	return strings.TrimSpace(at.LeadingComments) + "\n" + strings.TrimSpace(at.TrailingComments)
}
