package schema

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidewire/tidewire/internal/protoschema"
)

// appendPlain appends the JSON of a value that should be nothing but a message.
//
// A length may also be a valid tag, and then the content of one field can appear in another. But a valid message may
// start with its length by chance. So a readable value is refused only if it is regular without the length, and
// irregular with it.
func (r *protobufReader) appendPlain(dst, value []byte) ([]byte, error) {
	out, err := r.appendMessage(dst, value, r.plain, value, false)
	messages := splitAtLengths(value)
	if messages == nil {
		return out, err
	}
	if err != nil && r.matches(value, messages, false) ||
		err == nil && r.matches(value, messages, true) && !r.matches(value, [][]byte{value}, true) {
		return dst, protoschema.ErrLengthPrefix
	}
	return out, err
}

// maxDelimited is how many messages of a record splitAtLengths examines.
const maxDelimited = 16

// splitAtLengths returns the first messages of a value that consists of messages with their lengths, or else nil.
func splitAtLengths(value []byte) (messages [][]byte) {
	for _, end := range []int{4, 5} { // Java's writeInt has four bytes, and gRPC puts a flag before them.
		if len(value) > end && value[0] == 0 && int64(binary.BigEndian.Uint32(value[end-4:])) == int64(len(value)-end) {
			return [][]byte{value[end:]}
		}
	}
	for len(value) > 0 {
		message, size := protowire.ConsumeBytes(value)
		if size < 0 {
			return nil
		}
		if len(messages) < maxDelimited {
			messages = append(messages, message)
		}
		value = value[size:]
	}
	return messages
}

// matches reports whether messages, which are parts of value, have the reader's type. With mustBeRegular, they must
// also be as a serializer with this schema writes them.
func (r *protobufReader) matches(value []byte, messages [][]byte, mustBeRegular bool) bool {
	scan := r.scanOf(value)
	scan.refusesUnknown = mustBeRegular
	for _, message := range messages {
		if len(message) == 0 && len(messages) > 1 { // The zeros of another header are no lengths.
			return false
		}
		if scan.message(r.plain, message, 0) != nil || mustBeRegular && !r.isInOrder(message) {
			return false
		}
	}
	return true
}

// isInOrder reports whether the numbers of a scanned message's fields ascend. Go's serializer has another order for
// extensions and the members of a oneof, so these do not count.
func (r *protobufReader) isInOrder(message []byte) bool {
	var last protowire.Number
	for len(message) > 0 {
		number, _, size := protowire.ConsumeField(message)
		message = message[size:]
		f := r.plain.Fields().ByNumber(number)
		if f == nil || f.ContainingOneof() != nil && !f.ContainingOneof().IsSynthetic() {
			continue
		}
		if number < last || number == last && !f.IsList() && !f.IsMap() {
			return false
		}
		last = number
	}
	return true
}
