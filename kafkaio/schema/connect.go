package schema

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Kafka Connect writes decimals as bytes and times as numbers, and says so in the name of their
// type. This file gives them the forms of Avro's logical types (text.go).

// A connectType says how to rewrite a JSON value. Nil: it stays as it is.
type connectType struct {
	kind  avroKind
	scale int // of a decimal
	// Of a struct, an array or a map: the parts that are rewritten.
	fields         map[string]*connectType
	keys, elements *connectType
}

// connectKinds are the types that are rewritten. Debezium uses its own timestamps for columns
// without a time zone, so they are local.
var connectKinds = map[string]avroKind{
	"org.apache.kafka.connect.data.Decimal":   avroDecimal,
	"org.apache.kafka.connect.data.Date":      avroDate,
	"org.apache.kafka.connect.data.Time":      avroTimeMillis,
	"org.apache.kafka.connect.data.Timestamp": avroTimestampMillis,
	"io.debezium.data.VariableScaleDecimal":   connectVariableDecimal,
	"io.debezium.time.Date":                   avroDate,
	"io.debezium.time.Time":                   avroTimeMillis,
	"io.debezium.time.MicroTime":              avroTimeMicros,
	"io.debezium.time.NanoTime":               connectTimeNanos,
	"io.debezium.time.Timestamp":              avroLocalTimestampMillis,
	"io.debezium.time.MicroTimestamp":         avroLocalTimestampMicros,
	"io.debezium.time.NanoTimestamp":          avroLocalTimestampNanos,
	"io.debezium.time.ZonedTimestamp":         connectZonedTimestamp,
}

// The numbers with which Debezium writes PostgreSQL's infinity and -infinity, besides those that stand
// for the dates of fields.Infinite. From 3.6 on it also writes the limits of a long.
const (
	debeziumInfinity      = 9223372036825200000
	debeziumMinusInfinity = -9223372036832400000
)

// connectNamed returns the type with a name, or nil. scale is the parameter of a decimal.
func connectNamed(name string, scale any) *connectType {
	kind, ok := connectKinds[name]
	t := &connectType{kind: kind}
	if kind == avroDecimal {
		t.scale, ok = wholeNumber(scale)
	}
	if !ok || max(t.scale, -t.scale) > maxScale {
		return nil
	}
	return t
}

// append appends a valid JSON value in the form of its type. A value that does not have the form in
// which Kafka Connect writes the type, such as null, stays as it is. The caller counts the bytes.
func (t *connectType) append(dst, value []byte, b *budget) (_ []byte, err error) {
	if t == nil {
		return append(dst, value...), nil
	}
	if err := b.spend(1+len(value)/stepBytes, 0); err != nil {
		return dst, err
	}
	switch t.kind {
	case avroRecord, avroMap, avroArray:
		return t.parts(dst, value, b)
	case avroDecimal, connectVariableDecimal:
		unscaled, scale, ok := t.decimal(value)
		if !ok || string(unscaled) == fields.Placeholder {
			break
		}
		if err := b.spend(len(unscaled)*len(unscaled)/maxDecimal+max(scale, -scale), 0); err != nil {
			return dst, err
		}
		return appendDecimal(dst, unscaled, scale), nil
	case connectZonedTimestamp:
		if at, err := time.Parse(time.RFC3339Nano, connectText(value)); err == nil {
			return appendInstant(dst, at, "2006-01-02T15:04:05.000000Z"), nil
		}
	default:
		return t.appendTime(dst, value), nil
	}
	return append(dst, value...), nil
}

// appendTime appends a date or a time. value is a number, or text if Avro has a logical type for it too.
func (t *connectType) appendTime(dst, value []byte) []byte {
	var out []byte
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err == nil {
		out, err = appendNumber(dst, t.kind, n)
	} else {
		n = 0 // ParseInt returns the nearest limit for a number that is out of range.
	}
	if err != nil {
		out = append(dst, value...)
	}
	switch direction := fields.Infinite(bytes.Trim(out[len(dst):], `"`)); {
	case direction > 0 || n == debeziumInfinity || n == math.MaxInt64:
		return append(dst, `"infinity"`...)
	case direction < 0 || n == debeziumMinusInfinity || n == math.MinInt64:
		return append(dst, `"-infinity"`...)
	}
	return out
}

// appendInstant appends a time with the digits of a layout, or with nine if it has more.
func appendInstant(dst []byte, at time.Time, layout string) []byte {
	digits := len(layout) - len("2006-01-02T15:04:05.Z")
	if at.Nanosecond()%1000 != 0 || digits < 6 && at.Nanosecond()%1e6 != 0 {
		layout = "2006-01-02T15:04:05.000000000Z"
	}
	return appendTime(dst, at, layout)
}

// parts appends a struct, a map or an array. A map whose keys are not text is an array of pairs.
func (t *connectType) parts(dst, value []byte, b *budget) (_ []byte, err error) {
	n := 0
	comma := func() {
		if n++; n > 1 {
			dst = append(dst, ',')
		}
	}
	switch {
	case value[0] == '{' && t.kind != avroArray:
		dst = append(dst, '{')
		err = jsontext.EachField(value, func(name, value []byte) (err error) {
			of := t.elements
			if t.kind == avroRecord {
				of = t.field(name)
			}
			comma()
			dst, err = of.append(append(append(dst, name...), ':'), value, b)
			return err
		})
		return append(dst, '}'), err
	case value[0] == '[' && t.kind != avroRecord:
		of := t.elements
		if t.kind == avroMap {
			of = &connectType{kind: avroArray, keys: t.keys, elements: t.elements}
		}
		pair := t.kind == avroArray && t.keys != nil
		dst = append(dst, '[')
		err = jsontext.EachElement(value, func(value []byte) (err error) {
			comma()
			if pair && n == 1 {
				dst, err = t.keys.append(dst, value, b)
			} else {
				dst, err = of.append(dst, value, b)
			}
			return err
		})
		return append(dst, ']'), err
	}
	return append(dst, value...), nil
}

// field returns the type of a struct's field, whose name is a JSON string.
func (t *connectType) field(name []byte) *connectType {
	if bytes.IndexByte(name, '\\') < 0 {
		return t.fields[string(name[1:len(name)-1])] // this form does not allocate
	}
	return t.fields[connectText(name)]
}

// decimal returns the digits and the scale of a decimal: Base64, a number (decimal.format=NUMERIC),
// or an object with both.
func (t *connectType) decimal(value []byte) (unscaled []byte, scale int, ok bool) {
	scale = t.scale
	if t.kind == connectVariableDecimal {
		if value[0] != '{' {
			return nil, 0, false
		}
		err := errors.ErrUnsupported
		_ = jsontext.EachField(value, func(name, of []byte) error {
			switch string(name) {
			case `"scale"`:
				scale, err = strconv.Atoi(string(of))
			case `"value"`:
				value = of
			}
			return nil
		})
		if err != nil || scale < -maxScale || scale > maxScale {
			return nil, 0, false
		}
	}
	if value[0] == '"' {
		unscaled, ok = fromBase64(connectText(value))
		return unscaled, scale, ok
	}
	written, err := appendUnscaled(nil, &avroType{kind: avroDecimal, scale: scale}, "", value)
	_, size := binary.Varint(written)
	return written[size:], scale, err == nil
}

// connectText returns the text of a JSON string, and nothing for other values.
func connectText(value []byte) string {
	if !bytes.HasPrefix(value, []byte{'"'}) {
		return ""
	}
	text, _ := jsontext.Unquote(value)
	return text
}
