package schema

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A key's bytes select its partition, and compaction compares them. So a published key must have the bytes that a
// service writes with Google's library for Java. Go's library differs in two ways: it writes extensions first and the
// members of a oneof last instead of all fields by number, and its NaN has other bits. Values stay as Go writes them,
// because every reader takes their fields in any order.

// An encodedField has the bytes of a field, with its tag.
type encodedField struct {
	number protowire.Number
	bytes  []byte
}

// normalize gives a message that Go's library has just written the bytes of Java's. No length changes, so it works in
// place. It leaves the content of an Any with an unknown type as the publisher gave it.
func (r *protobufReader) normalize(m protoreflect.MessageDescriptor, message []byte) {
	var fields []encodedField
	var inAny protoreflect.MessageDescriptor
	for rest := message; len(rest) > 0; {
		number, kind, tagSize := protowire.ConsumeTag(rest)
		size := tagSize + protowire.ConsumeFieldValue(number, kind, rest[tagSize:])
		content := rest[tagSize:size]
		fields, rest = append(fields, encodedField{number, rest[:size]}), rest[size:]
		switch kind {
		case protowire.BytesType:
			content, _ = protowire.ConsumeBytes(content)
		case protowire.StartGroupType:
			content = content[:len(content)-tagSize] // The tag at the end is as long as the first.
		}
		switch f := r.extensions.field(m, number); {
		case m.FullName() == "google.protobuf.Any" && number == 1:
			if found, err := r.types.FindMessageByURL(string(content)); err == nil {
				inAny = found.Descriptor()
			}
		case inAny != nil:
			r.normalize(inAny, content)
		case f.Message() != nil:
			r.normalize(f.Message(), content)
		case f.Kind() == protoreflect.DoubleKind:
			normalizeNaNs(content)
		}
	}
	byNumber := func(a, b encodedField) int { return cmp.Compare(a.number, b.number) }
	if slices.IsSortedFunc(fields, byNumber) {
		return
	}
	slices.SortStableFunc(fields, byNumber)
	sorted := make([]byte, 0, len(message))
	for _, f := range fields {
		sorted = append(sorted, f.bytes...)
	}
	copy(message, sorted)
}

// normalizeNaNs gives Java's bits to each NaN among encoded doubles. Go's float already has them.
func normalizeNaNs(doubles []byte) {
	for double := range slices.Chunk(doubles, 8) {
		if math.IsNaN(math.Float64frombits(binary.LittleEndian.Uint64(double))) {
			binary.LittleEndian.PutUint64(double, 0x7ff8<<48)
		}
	}
}
