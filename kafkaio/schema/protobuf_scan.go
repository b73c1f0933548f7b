package schema

import (
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// protobufScan examines a message before the library creates objects for it, which may be
// thousands. It subtracts the minimum size of the JSON from the budget. That includes the names of
// the fields without presence, which even an empty message of a few bytes has, and the content of an Any.
type protobufScan struct {
	left  *budget
	types interface {
		FindMessageByURL(string) (protoreflect.MessageType, error)
	}
	extensions *extensions
	isOdd      bool // a string is not valid UTF-8
	// checksWireTypes refuses a field that the library would skip. Without a schema id, such a field is the only sign that
	// a value has another type.
	checksWireTypes bool
	refusesUnknown  bool // It is that of the protobufReader.
}

// objectBytes is the memory of the library's object for a message, beyond what the message's own
// bytes account for.
const objectBytes = 32

// nameBytes is the size of the names in the JSON of a field that has its default value.
func nameBytes(f protoreflect.FieldDescriptor) int {
	size := len(f.JSONName()) + 4
	if first := f.DefaultEnumValue(); first != nil && !f.IsList() {
		size += len(first.Name())
	}
	return size
}

func (s *protobufScan) message(m protoreflect.MessageDescriptor, value []byte, depth int) error {
	if depth > maxAvroDepth {
		return errTooDeep
	}
	fields := m.Fields()
	names := objectBytes
	for i := range fields.Len() {
		if f := fields.Get(i); !f.HasPresence() {
			names += nameBytes(f)
		}
	}
	if err := s.left.spend(1+fields.Len(), names); err != nil {
		return err
	}
	var url, inner []byte // of an Any
	valued := false       // it is a map entry with a value
	var previous protowire.Number
	for len(value) > 0 {
		number, kind, n := protowire.ConsumeTag(value)
		if n < 0 {
			return errTruncated
		}
		value = value[n:]
		size := protowire.ConsumeFieldValue(number, kind, value)
		if size < 0 {
			return errTruncated
		}
		of := value[:size]
		value = value[size:]
		if err := s.left.spend(1, 0); err != nil {
			return err
		}
		f := s.extensions.field(m, number)
		if f == nil && s.refusesUnknown {
			return fmt.Errorf("%s has no field %d", m.FullName(), number)
		}
		if f == nil {
			continue
		}
		if s.checksWireTypes && !hasWireType(f, kind) {
			return fmt.Errorf("its field %d does not have the type of %s", number, f.FullName())
		}
		if (f.HasPresence() || f.IsExtension()) && number != previous { // The JSON has these only if they are set.
			if err := s.left.spend(0, len(f.JSONName())+4); err != nil {
				return err
			}
		}
		previous = number
		switch kind {
		case protowire.BytesType:
			of, _ = protowire.ConsumeBytes(of)
		case protowire.StartGroupType:
			// The library reads the whole group to find its end, and reads it again for each group
			// around it.
			if err := s.left.spend(size, 0); err != nil {
				return err
			}
			of, _ = protowire.ConsumeGroup(number, of)
		}
		valued = valued || number == 2
		if f.Kind() == protoreflect.StringKind && kind == protowire.BytesType && !utf8.Valid(of) {
			s.isOdd = true
		}
		var err error
		switch {
		case m.FullName() == "google.protobuf.Any" && number == 1:
			url = of
		case m.FullName() == "google.protobuf.Any" && number == 2:
			inner = of
		case f.Message() != nil && (kind == protowire.BytesType || kind == protowire.StartGroupType):
			err = s.message(f.Message(), of, depth+1)
		case f.Enum() != nil:
			err = s.enums(f.Enum(), of)
		}
		if err != nil {
			return err
		}
	}
	if m.IsMapEntry() && !valued && fields.ByNumber(2).Message() != nil {
		// The library adds an empty value.
		return s.message(fields.ByNumber(2).Message(), nil, depth+1)
	}
	if len(url) == 0 {
		return nil
	}
	if err := s.left.spend(0, len(inner)); err != nil { // it is copied again for each Any around it
		return err
	}
	found, err := s.types.FindMessageByURL(string(url))
	if err != nil {
		return nil // it stays encoded
	}
	return s.message(found.Descriptor(), inner, depth+1)
}

// hasWireType reports whether a field may be encoded in this way. Any list of numbers may be packed.
func hasWireType(f protoreflect.FieldDescriptor, kind protowire.Type) bool {
	want := protowire.VarintType
	switch f.Kind() {
	case protoreflect.GroupKind:
		return kind == protowire.StartGroupType
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		want = protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		want = protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		want = protowire.Fixed64Type
	}
	return kind == want || f.IsList() && kind == protowire.BytesType
}

// enums counts the names that replace the numbers of an enum.
func (s *protobufScan) enums(e protoreflect.EnumDescriptor, value []byte) error {
	for len(value) > 0 {
		number, n := protowire.ConsumeVarint(value)
		if n < 0 {
			return errTruncated
		}
		value = value[n:]
		if v := e.Values().ByNumber(protoreflect.EnumNumber(int32(number))); v != nil {
			if err := s.left.spend(1, len(v.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
