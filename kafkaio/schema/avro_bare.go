package schema

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/tidewire/tidewire/bridge/port"
)

// Confluent's serializers write the content alone if a whole schema has the type bytes, whatever its logical type.
// Everywhere else, also in a union and with schema files, Avro's length comes first. Apicurio's
// serializers always write it, so a registry's decimal may have either encoding: see port.DecimalLength.

// lacksLength reports whether a whole value of the type is bytes without Avro's length before them.
func (t *avroType) lacksLength() bool { return t.base == avroBytes && !t.keepsLength }

func (t *avroType) isBareDecimal() bool {
	return t.lacksLength() && (t.kind == avroDecimal || t.kind == avroBigDecimal)
}

// errBareDecimal keeps the records of a topic apart: all that have Tidewire's headers also have the length, which
// Confluent's deserializers take for digits. The key 42 with its length has the bytes of 554 without.
const errBareDecimal refusal = "is only a decimal, which nodes do not write: " +
	"put the decimal into a record, or publish to another topic"

var (
	errNoDigits         = errors.New("the decimal has no digits")
	errAmbiguousDecimal = errors.New("the decimal is valid both with and without Avro's length: " +
		"add topic/decimal=with-length or topic/decimal=without-length to TIDEWIRE_KAFKA_FORMATS")
)

// bare reads a whole value that may lack the length.
func (r *avroReader) bare(t *avroType, value []byte) error {
	isConverted := r.row && t.connect != nil
	if t.isBareDecimal() || isConverted && t.connect.kind == avroDecimal {
		var err error
		if value, err = t.decimalIn(value); err != nil {
			return err
		}
	}
	from := len(r.out)
	err := r.binary(t, value)
	if err == nil && isConverted {
		r.out, err = t.connect.append(r.out[:from], bytes.Clone(r.out[from:]), &r.budget)
	}
	return err
}

// decimalIn returns the content of a whole value that is a decimal.
func (t *avroType) decimalIn(value []byte) ([]byte, error) {
	content := afterLength(value)
	switch {
	case len(value) == 0:
		return nil, errNoDigits // It would otherwise get the subject of the key 0.
	case content == nil:
		return value, nil
	case t.kind == avroBigDecimal: // Its content starts with a length too, but the scale follows those bytes.
		return content, nil
	case t.decimalLength == port.DecimalWithLength:
		return content, nil
	case t.decimalLength == port.DecimalWithoutLength:
		return value, nil
	}
	return nil, errAmbiguousDecimal
}

// afterLength returns the rest of a value that starts with the length of that rest. It returns nil if the value does
// not, or if the rest is empty.
func afterLength(value []byte) []byte {
	length, size := binary.Varint(value)
	if size <= 0 || length <= 0 || length != int64(len(value)-size) {
		return nil
	}
	return value[size:]
}

// ForLength implements port.DecimalReader.
func (t *avroType) ForLength(length port.DecimalLength) port.ValueReader {
	isDecimal := t.kind == avroDecimal || t.connect != nil && t.connect.kind == avroDecimal
	if !t.lacksLength() || !isDecimal {
		return nil
	}
	decided := *t
	decided.decimalLength = length
	return &decided
}

// WithoutLength implements port.DecimalReader.
func (t *avroType) WithoutLength(value []byte) []byte {
	content := afterLength(value)
	switch {
	case !t.isBareDecimal() || content == nil:
		return nil
	case t.kind == avroBigDecimal:
		return content
	}
	// One more byte of the sign leaves the number as it is, and is no length that afterLength accepts.
	sign := byte(int8(content[0]) >> 7)
	return append([]byte{sign}, content...)
}
