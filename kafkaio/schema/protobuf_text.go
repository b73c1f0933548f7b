package schema

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// withUTF8 returns a scanned message in which \ufffd replaces invalid UTF-8 in strings. The library
// would refuse the whole message for one such byte, and some producers do not check their strings.
func (s *protobufScan) withUTF8(m protoreflect.MessageDescriptor, value []byte) ([]byte, error) {
	// The message is copied again for each message around it.
	if err := s.left.spend(len(value)/stepBytes, 0); err != nil {
		return nil, err
	}
	out := make([]byte, 0, len(value)+len(value)/8)
	var url []byte // of an Any
	for len(value) > 0 {
		number, kind, n := protowire.ConsumeTag(value)
		end := n + protowire.ConsumeFieldValue(number, kind, value[n:])
		whole, f := value[:end], s.extensions.field(m, number)
		value = value[end:]
		if f == nil || kind != protowire.BytesType && kind != protowire.StartGroupType {
			out = append(out, whole...)
			continue
		}
		of, isGroup := whole[n:], kind == protowire.StartGroupType
		if isGroup {
			of, _ = protowire.ConsumeGroup(number, of)
		} else {
			of, _ = protowire.ConsumeBytes(of)
		}
		inner := f.Message()
		if m.FullName() == "google.protobuf.Any" {
			if number == 1 {
				url = of
			} else if found, err := s.types.FindMessageByURL(string(url)); err == nil {
				inner = found.Descriptor()
			}
		}
		var err error
		switch {
		case inner != nil:
			if of, err = s.withUTF8(inner, of); err != nil {
				return nil, err
			}
		case f.Kind() == protoreflect.StringKind:
			of = []byte(string(bytes.Runes(of)))
		}
		out = protowire.AppendTag(out, number, kind)
		if isGroup {
			out = protowire.AppendTag(append(out, of...), number, protowire.EndGroupType)
		} else {
			out = protowire.AppendBytes(out, of)
		}
	}
	return out, nil
}
