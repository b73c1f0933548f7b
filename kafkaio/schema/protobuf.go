package schema

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/tidewire/tidewire/bridge"
)

// protobufReader decodes the messages of a file to Protobuf's standard JSON. Fields without a value
// are included, because otherwise an enum with its first name would be missing.
type protobufReader struct {
	file  linker.File
	types linker.Resolver // the types that the schema knows
	// extensions is nil if they are left out.
	extensions *extensions
	// plain is the type of all values if they do not start with the path to theirs. It is nil with a registry.
	plain protoreflect.MessageDescriptor
	// refusesUnknown makes a field that the schema lacks an error, at any depth.
	refusesUnknown bool
}

func newProtobuf(s bridge.Schema) (*protobufReader, error) {
	file, err := compileProtobuf(s, false)
	if err != nil {
		return nil, err
	}
	// If the resolver recognizes the linker's own type of file, it notes each import that it uses in a map without a
	// lock. Two records with an Any would then crash the node, so the struct hides that type.
	types := linker.ResolverFromFile(struct{ linker.File }{file})
	return &protobufReader{file: file, types: types, extensions: findExtensions(file, nil, nil)}, nil
}

func (r *protobufReader) withoutExtensions() *protobufReader {
	without := *r
	without.extensions = nil
	return &without
}

// marshal returns the JSON of a message.
func (r *protobufReader) marshal(m proto.Message) ([]byte, error) {
	return protojson.MarshalOptions{AllowPartial: true, EmitDefaultValues: true, Resolver: r.resolver()}.Marshal(m)
}

func (r *protobufReader) resolver() anyTypes { return anyTypes{r.types, r.extensions} }

// messageIn returns the message with a full name, or the file's first one if the name is empty.
func messageIn(file linker.File, name string) (protoreflect.MessageDescriptor, error) {
	if file.Messages().Len() == 0 {
		return nil, errors.New("the schema defines no message")
	}
	if name == "" {
		return file.Messages().Get(0), nil
	}
	if m, ok := file.FindDescriptorByName(protoreflect.FullName(name)).(protoreflect.MessageDescriptor); ok {
		return m, nil
	}
	return nil, errors.New("the schema defines no message " + name)
}

// AppendJSON implements bridge.ValueReader.
func (r *protobufReader) AppendJSON(dst, value []byte) ([]byte, error) {
	if r.plain != nil {
		return r.appendPlain(dst, value)
	}
	which, rest, err := r.message(value)
	if err == nil {
		return r.appendMessage(dst, value, which, rest, false)
	}
	// Many JavaScript clients encode the first message of the file, and write nothing before it.
	if len(value) > 0 && r.file.Messages().Len() > 0 {
		if out, not := r.appendMessage(dst, value, r.file.Messages().Get(0), value, true); not == nil {
			return out, nil
		}
	}
	return dst, err
}

// errUnknown: a value has fields that are not in its schema.
var errUnknown = errors.New("it has fields that the schema does not know")

// appendMessage appends the JSON of the message in rest, which is a part of value. If supposed is
// set, the type is only a guess, and the message must not have fields that the type lacks.
func (r *protobufReader) appendMessage(dst, value []byte, which protoreflect.MessageDescriptor, rest []byte, supposed bool) ([]byte, error) {
	out, err := r.appendOnce(dst, value, which, rest, supposed)
	if err != nil && r.hasExtensions() {
		// Producers may use an extension's number for something else. Nodes that know no extensions read such a
		// record, and all nodes must give it the same subjects.
		return r.withoutExtensions().appendOnce(dst, value, which, rest, supposed)
	}
	return out, err
}

// AppendKeyJSON implements protoschema.ExtendedReader. Keys of schema files keep their extensions, because their digest
// covers them.
func (r *protobufReader) AppendKeyJSON(dst, key []byte) ([]byte, error) {
	if r.plain != nil {
		return r.AppendJSON(dst, key)
	}
	return r.withoutExtensions().AppendJSON(dst, key)
}

// ShowsMore implements protoschema.ExtendedReader.
func (r *protobufReader) ShowsMore() bool {
	return r.hasExtensions() || r.extensions != nil && r.extensions.hasWideMessage
}

func (r *protobufReader) hasExtensions() bool {
	return r.extensions != nil && len(r.extensions.byName) > 0
}

func (r *protobufReader) appendOnce(dst, value []byte, which protoreflect.MessageDescriptor, rest []byte, supposed bool) ([]byte, error) {
	m, err := r.parse(value, which, rest)
	if err != nil {
		return dst, err
	}
	if supposed && len(m.GetUnknown()) > 0 {
		return dst, errUnknown
	}
	text, err := r.marshal(m)
	if err != nil { // A value without a JSON form must not cost apps the rest of the record.
		if text, err = r.marshalLeniently(m); err != nil {
			return dst, err
		}
	}
	// The library adds spaces that differ between builds.
	tidy := bytes.NewBuffer(dst)
	if err := json.Compact(tidy, text); err != nil {
		return dst, err
	}
	if tidy.Len()-len(dst) > roomFor(value) {
		return dst, errTooLong
	}
	return tidy.Bytes(), nil
}

func (r *protobufReader) scanOf(value []byte) protobufScan {
	return protobufScan{
		left: forRecord(value), types: r.types, extensions: r.extensions,
		checksWireTypes: r.plain != nil, refusesUnknown: r.refusesUnknown,
	}
}

// parse returns the message in rest, which is a part of value.
func (r *protobufReader) parse(value []byte, which protoreflect.MessageDescriptor, rest []byte) (*dynamicpb.Message, error) {
	scan := r.scanOf(value)
	if err := scan.message(which, rest, 0); err != nil {
		return nil, err
	}
	if scan.isOdd {
		var err error
		if rest, err = scan.withUTF8(which, rest); err != nil {
			return nil, err
		}
	}
	m := dynamicpb.NewMessage(which)
	from := proto.UnmarshalOptions{AllowPartial: true, RecursionLimit: maxAvroDepth, Resolver: r.extensions}
	if err := from.Unmarshal(rest, m); err != nil {
		return nil, err
	}
	return m, nil
}

// message returns the type of a value's message, and the message itself. The value starts with the
// path to the type: the number of steps, and for each step an index among the messages at that
// level. No steps means the first message.
func (r *protobufReader) message(value []byte) (protoreflect.MessageDescriptor, []byte, error) {
	if named, rest := r.named(value); named != nil {
		return named, rest, nil
	}
	number := binary.Varint
	if len(value) > 0 && value[0]&1 == 1 {
		// Until 2021, Confluent's clients other than Java's wrote unsigned numbers.
		number = func(b []byte) (int64, int) { n, size := binary.Uvarint(b); return int64(n), size }
	}
	next := func() (int64, error) {
		n, size := number(value)
		if size <= 0 {
			return 0, errTruncated
		}
		value = value[size:]
		return n, nil
	}
	steps, err := next()
	if err != nil {
		return nil, nil, err
	}
	in, at := r.file.Messages(), int64(0)
	var found protoreflect.MessageDescriptor
	for i := int64(0); i < max(steps, 1); i++ {
		if steps > 0 {
			if at, err = next(); err != nil {
				return nil, nil, err
			}
		}
		if at < 0 || at >= int64(in.Len()) {
			return nil, nil, errors.New("the schema has no such message: the value was encoded with another schema")
		}
		found = in.Get(int(at))
		in = found.Messages()
	}
	return found, value, nil
}

// named handles the format of Apicurio's serializers: the message is preceded by a small message
// that has the type's name in field 1, with a length before it. It returns nil if the value has
// another format.
func (r *protobufReader) named(value []byte) (protoreflect.MessageDescriptor, []byte) {
	name, size := protowire.ConsumeBytes(value)
	if size < 0 || len(name) == 0 || name[0] != 1<<3|byte(protowire.BytesType) {
		return nil, nil
	}
	text, n := protowire.ConsumeBytes(name[1:])
	if n != len(name)-1 {
		return nil, nil
	}
	return r.file.Messages().ByName(protoreflect.Name(text)), value[size:]
}
