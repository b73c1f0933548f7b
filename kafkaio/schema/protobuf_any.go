package schema

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/runtime/protoiface"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// anyTypes finds the type of the message in an Any. If the schema does not have that type, the
// message gets the type unknown. Apps then get its bytes in the field "value", which Protobuf's
// JSON uses for all types with a special form, and publish them in it.
type anyTypes struct {
	protoregistry.MessageTypeResolver
	*extensions
}

// FindMessageByURL implements protojson's resolver.
func (t anyTypes) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	if found, err := t.MessageTypeResolver.FindMessageByURL(url); err == nil {
		return found, nil
	}
	return unknownType{new(wrapperspb.BytesValue).ProtoReflect().Type()}, nil
}

// filesOfAmbiguousTypes has the file of each built-in type whose standard JSON in an Any has a field "value".
var filesOfAmbiguousTypes = map[string]string{
	"google.protobuf.Any":         "google/protobuf/any.proto",
	"google.protobuf.Duration":    "google/protobuf/duration.proto",
	"google.protobuf.FieldMask":   "google/protobuf/field_mask.proto",
	"google.protobuf.Timestamp":   "google/protobuf/timestamp.proto",
	"google.protobuf.ListValue":   "google/protobuf/struct.proto",
	"google.protobuf.Struct":      "google/protobuf/struct.proto",
	"google.protobuf.Value":       "google/protobuf/struct.proto",
	"google.protobuf.BoolValue":   "google/protobuf/wrappers.proto",
	"google.protobuf.BytesValue":  "google/protobuf/wrappers.proto",
	"google.protobuf.DoubleValue": "google/protobuf/wrappers.proto",
	"google.protobuf.FloatValue":  "google/protobuf/wrappers.proto",
	"google.protobuf.Int32Value":  "google/protobuf/wrappers.proto",
	"google.protobuf.Int64Value":  "google/protobuf/wrappers.proto",
	"google.protobuf.StringValue": "google/protobuf/wrappers.proto",
	"google.protobuf.UInt32Value": "google/protobuf/wrappers.proto",
	"google.protobuf.UInt64Value": "google/protobuf/wrappers.proto",
	"google.type.Decimal":         "google/type/decimal.proto",
	"confluent.type.Decimal":      "confluent/type/decimal.proto",
	"confluent.type.Variant":      "confluent/type/variant.proto",
}

// checkUnknownType refuses to publish an Any with a built-in type that the schema does not import. Its "value" may be
// the standard JSON, or the Base64 that apps get of an unknown type, and texts such as "paid" and "100s" are both.
func checkUnknownType(url string) error {
	name := url[strings.LastIndexByte(url, '/')+1:]
	file, isAmbiguous := filesOfAmbiguousTypes[name]
	if !isAmbiguous {
		return nil
	}
	return &mismatchError{why: fmt.Sprintf("to publish an Any with a %s, import %s in the file of the topic's message", name, file)}
}

type unknownType struct{ protoreflect.MessageType }

func (t unknownType) New() protoreflect.Message { return unknown{t.MessageType.New()} }

// unknown is a message that stores its encoded bytes as its value.
type unknown struct{ protoreflect.Message }

func (u unknown) ProtoReflect() protoreflect.Message   { return u }
func (u unknown) Interface() protoreflect.ProtoMessage { return u }
func (u unknown) ProtoMethods() *protoiface.Methods {
	value := u.Descriptor().Fields().ByNumber(1)
	return &protoiface.Methods{
		Flags: protoiface.SupportMarshalDeterministic,
		Unmarshal: func(in protoiface.UnmarshalInput) (protoiface.UnmarshalOutput, error) {
			u.Set(value, protoreflect.ValueOfBytes(in.Buf))
			return protoiface.UnmarshalOutput{Flags: protoiface.UnmarshalInitialized}, nil
		},
		Marshal: func(in protoiface.MarshalInput) (protoiface.MarshalOutput, error) {
			return protoiface.MarshalOutput{Buf: append(in.Buf, u.Get(value).Bytes()...)}, nil
		},
	}
}
