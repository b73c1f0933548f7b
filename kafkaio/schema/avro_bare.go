package schema

import (
	"bytes"
	"errors"
)

// Confluent's serializers write the content alone if a whole schema has the type bytes, whatever its logical type.
// Everywhere else, also in a union and with schema files, Avro's length comes first.

// lacksLength reports whether a whole value of the type is bytes without Avro's length before them.
func (t *avroType) lacksLength() bool { return t.base == avroBytes && !t.keepsLength }

func (t *avroType) isBareDecimal() bool {
	return t.lacksLength() && (t.kind == avroDecimal || t.kind == avroBigDecimal)
}

// errBareDecimal keeps the records of a topic apart: all that have Tidewire's headers also have the length, which
// Confluent's deserializers take for digits. The key 42 with its length has the bytes of 554 without.
const errBareDecimal refusal = "is only a decimal, which nodes do not write: " +
	"put the decimal into a record, or publish to another topic"

var errNoDigits = errors.New("the decimal has no digits")

// bare reads a whole value that lacks the length.
func (r *avroReader) bare(t *avroType, value []byte) error {
	isConverted := r.row && t.connect != nil
	if len(value) == 0 && (t.isBareDecimal() || isConverted && t.connect.kind == avroDecimal) {
		return errNoDigits // It would otherwise get the subject of the key 0.
	}
	from := len(r.out)
	err := r.binary(t, value)
	if err == nil && isConverted {
		r.out, err = t.connect.append(r.out[:from], bytes.Clone(r.out[from:]), &r.budget)
	}
	return err
}

// WithoutLength implements port.DecimalReader.
func (t *avroType) WithoutLength(value []byte) []byte {
	if !t.isBareDecimal() {
		return nil
	}
	r := avroReader{b: value}
	content, err := r.bytes()
	if err != nil || len(r.b) > 0 || len(content) == 0 {
		return nil
	}
	if t.kind == avroBigDecimal { // The content starts with a length too, but the scale follows those bytes.
		return content
	}
	// One more byte of the sign leaves the number as it is, and is no length that this method accepts.
	sign := byte(int8(content[0]) >> 7)
	return append([]byte{sign}, content...)
}
