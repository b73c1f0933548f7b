package schema

import (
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
