package schema

import (
	"math"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
)

// The library refuses a whole message for one value without a JSON form, such as a time in the year 12000 or a NaN in
// a Struct. The views in this file show it the message without those values: a field is left out, and an element of a
// list or map is null, so that the others keep their indexes. The message cannot be changed instead, because a list
// takes only elements of its own type.

// marshalLeniently is marshal for a message that has values without a JSON form.
func (r *protobufReader) marshalLeniently(m protoreflect.Message) ([]byte, error) {
	to := protojson.MarshalOptions{AllowPartial: true, EmitDefaultValues: true, Resolver: lenientTypes{r.resolver(), r}}
	return to.Marshal(lenientMessage{m, r})
}

// hasJSONForm reports whether the library can write the view of a message. It does not look into fields that the view
// can replace, so a record is examined once and not again at each level.
func (r *protobufReader) hasJSONForm(m protoreflect.Message) bool {
	fields := m.Descriptor().Fields()
	switch m.Descriptor().FullName() {
	case "google.protobuf.Timestamp", "google.protobuf.Duration", "google.protobuf.FieldMask":
		_, err := r.marshal(m.Interface())
		return err == nil
	case "google.protobuf.Value":
		number := m.Get(fields.ByName("number_value")).Float()
		return m.WhichOneof(m.Descriptor().Oneofs().Get(0)) != nil && !math.IsNaN(number) && !math.IsInf(number, 0)
	case "google.protobuf.Any":
		url, content := m.Get(fields.ByNumber(1)).String(), m.Get(fields.ByNumber(2)).Bytes()
		if url == "" {
			return len(content) == 0
		}
		found, _ := r.resolver().FindMessageByURL(url) // It has a type for every URL.
		inner := found.New()
		from := proto.UnmarshalOptions{AllowPartial: true, Resolver: r.resolver()}
		return from.Unmarshal(content, inner.Interface()) == nil && r.hasJSONForm(inner)
	}
	return true
}

// lenientElement returns the view of a message in a list or map.
func (r *protobufReader) lenientElement(v protoreflect.Value) protoreflect.Value {
	if !r.hasJSONForm(v.Message()) {
		return protoreflect.ValueOfMessage(structpb.NewNullValue().ProtoReflect())
	}
	return protoreflect.ValueOfMessage(lenientMessage{v.Message(), r})
}

// A lenientMessage is only for reading. Its Interface method returns the message behind it, into which the library
// decodes the content of an Any.
type lenientMessage struct {
	protoreflect.Message
	reader *protobufReader
}

func (m lenientMessage) ProtoReflect() protoreflect.Message { return m }

func (m lenientMessage) Get(f protoreflect.FieldDescriptor) protoreflect.Value {
	return m.view(f, m.Message.Get(f))
}

func (m lenientMessage) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	m.Message.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		isOneMessage := f.Message() != nil && !f.IsList() && !f.IsMap()
		return isOneMessage && !m.reader.hasJSONForm(v.Message()) || visit(f, m.view(f, v))
	})
}

func (m lenientMessage) view(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
	switch {
	case f.Message() == nil || f.IsMap() && f.MapValue().Message() == nil:
		return v
	case f.IsMap():
		return protoreflect.ValueOfMap(lenientMap{v.Map(), m.reader})
	case f.IsList():
		return protoreflect.ValueOfList(lenientList{v.List(), m.reader})
	}
	return protoreflect.ValueOfMessage(lenientMessage{v.Message(), m.reader})
}

type lenientList struct {
	protoreflect.List
	reader *protobufReader
}

func (l lenientList) Get(i int) protoreflect.Value { return l.reader.lenientElement(l.List.Get(i)) }

type lenientMap struct {
	protoreflect.Map
	reader *protobufReader
}

func (m lenientMap) Range(visit func(protoreflect.MapKey, protoreflect.Value) bool) {
	m.Map.Range(func(key protoreflect.MapKey, v protoreflect.Value) bool {
		return visit(key, m.reader.lenientElement(v))
	})
}

// lenientTypes makes the content of each Any a view too.
type lenientTypes struct {
	anyTypes
	reader *protobufReader
}

// FindMessageByURL implements protojson's resolver.
func (t lenientTypes) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	found, err := t.anyTypes.FindMessageByURL(url)
	return lenientType{found, t.reader}, err
}

type lenientType struct {
	protoreflect.MessageType
	reader *protobufReader
}

func (t lenientType) New() protoreflect.Message {
	return lenientMessage{t.MessageType.New(), t.reader}
}
