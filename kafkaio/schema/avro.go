package schema

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// avroType is a type of an Avro schema, prepared for decoding: names are resolved and quoted.
type avroType struct {
	kind         avroKind
	base         avroKind // kind without the logical type
	fields       []avroField
	elements     *avroType    // of an array or a map
	branches     []*avroType  // of a union
	namesRecords bool         // of a union: see avro_named.go
	symbols      []string     // of an enum, quoted
	size         int          // of a fixed
	scale        int          // of a decimal
	keepsLength  bool         // of bytes that are a whole schema: see lacksLength
	connect      *connectType // what Kafka Connect means by it; nil: nothing else
	// For encoding (avro_write.go): the type's name, the digits of a decimal, and the index of each
	// field of a record.
	name      string
	precision int
	byName    map[string]int
	doc       string // documentation (model_avro.go)

	decimalLength port.DecimalLength // Only ForLength sets it.
}

type avroField struct {
	name string // `"name":`, preceded by a comma unless it is the first field
	*avroType
	plain      string // the name alone
	byDefault  []byte // the default as Avro's JSON; nil: none
	inPlace    []byte // the encoded default, for a value without this field
	hasDefault bool
	about      string // documentation
}

type avroKind uint8

const (
	avroUnknown avroKind = iota // invalid or not defined
	avroNull
	avroBoolean
	avroInt
	avroLong
	avroFloat
	avroDouble
	avroBytes
	avroString
	avroRecord
	avroEnum
	avroArray
	avroMap
	avroUnion
	avroFixed
	// Logical types. Others are decoded as their base type.
	avroDecimal      // bytes
	avroFixedDecimal // fixed
	avroBigDecimal   // bytes that have the digits and the scale
	avroUUID         // fixed of 16 bytes
	avroTextUUID     // string
	avroDate
	avroTimeMillis
	avroTimeMicros
	avroTimestampMillis
	avroTimestampMicros
	avroTimestampNanos
	avroLocalTimestampMillis
	avroLocalTimestampMicros
	avroLocalTimestampNanos
	// Types that only Kafka Connect and Debezium have (connect.go).
	connectTimeNanos
	connectZonedTimestamp
	connectVariableDecimal
)

var avroLogical = map[string]avroKind{
	"bytes decimal": avroDecimal, "fixed decimal": avroFixedDecimal, "fixed uuid": avroUUID, "string uuid": avroTextUUID, "int date": avroDate,
	"bytes big-decimal": avroBigDecimal,
	"int time-millis":   avroTimeMillis, "long time-micros": avroTimeMicros,
	"long timestamp-millis": avroTimestampMillis, "long timestamp-micros": avroTimestampMicros, "long timestamp-nanos": avroTimestampNanos,
	"long local-timestamp-millis": avroLocalTimestampMillis, "long local-timestamp-micros": avroLocalTimestampMicros,
	"long local-timestamp-nanos": avroLocalTimestampNanos,
}

func (t *avroType) unknown() error { return fmt.Errorf("the type %s is not defined", t.name) }

// AppendJSON implements bridge.ValueReader.
func (t *avroType) AppendJSON(dst, value []byte) ([]byte, error) { return t.decode(dst, value, false) }

// AppendRow implements port.RowReader.
func (t *avroType) AppendRow(dst, value []byte) ([]byte, error) { return t.decode(dst, value, true) }

func (t *avroType) decode(dst, value []byte, row bool) ([]byte, error) {
	r := avroReader{b: value, out: dst, made: len(dst), budget: *forRecord(value), row: row}
	if t.lacksLength() {
		if err := r.bare(t, value); err != nil {
			return dst, err
		}
		return r.out, nil
	}
	err := r.read(t, 0)
	if err == nil && len(r.b) > 0 {
		err = fmt.Errorf("%d bytes are left over: the value was encoded with another schema", len(r.b))
	}
	if err != nil {
		return dst, err
	}
	return r.out, nil
}

// maxAvroDepth is how deeply records, arrays, maps and unions may be nested.
const maxAvroDepth = 256

// An avroReader decodes a value and writes it as JSON.
type avroReader struct {
	b      []byte
	out    []byte
	made   int // how much of out was counted against the budget
	budget budget
	row    bool // the types of Kafka Connect count
}

func (r *avroReader) read(t *avroType, depth int) error {
	from := len(r.out)
	err := r.value(t, depth)
	if err == nil && r.row && t.connect != nil {
		r.out, err = t.connect.append(r.out[:from], bytes.Clone(r.out[from:]), &r.budget)
	}
	return err
}

func (r *avroReader) value(t *avroType, depth int) error {
	if depth > maxAvroDepth {
		return errTooDeep
	}
	if err := r.budget.spend(1, len(r.out)-r.made); err != nil {
		return err
	}
	r.made = len(r.out)
	switch t.kind {
	case avroUnknown:
		return t.unknown()
	case avroNull:
		r.out = append(r.out, "null"...)
	case avroBoolean:
		b, err := r.next(1)
		if err != nil {
			return err
		}
		r.out = appendBool(r.out, b[0] != 0)
	case avroFloat:
		b, err := r.next(4)
		if err != nil {
			return err
		}
		r.out = appendFloat(r.out, float64(math.Float32frombits(binary.LittleEndian.Uint32(b))), 32)
	case avroDouble:
		b, err := r.next(8)
		if err != nil {
			return err
		}
		r.out = appendFloat(r.out, math.Float64frombits(binary.LittleEndian.Uint64(b)), 64)
	case avroString, avroTextUUID:
		b, err := r.bytes()
		if err != nil {
			return err
		}
		r.out = jsontext.AppendQuoted(r.out, b)
	case avroRecord:
		return r.record(t, false, depth)
	case avroArray, avroMap:
		return r.blocks(t, depth)
	case avroUnion:
		i, err := r.index(len(t.branches))
		if err != nil {
			return err
		}
		if t.namesRecords && t.branches[i].kind == avroRecord && t.branches[i].connect == nil {
			return r.record(t.branches[i], true, depth+1)
		}
		return r.read(t.branches[i], depth+1)
	case avroEnum:
		i, err := r.index(len(t.symbols))
		if err != nil {
			return err
		}
		r.out = append(r.out, t.symbols[i]...)
	case avroBytes, avroDecimal, avroBigDecimal:
		b, err := r.bytes()
		if err != nil {
			return err
		}
		return r.binary(t, b)
	case avroFixed, avroFixedDecimal, avroUUID:
		b, err := r.next(t.size)
		if err != nil {
			return err
		}
		return r.binary(t, b)
	default:
		n, err := r.long()
		if err != nil {
			return err
		}
		r.out, err = appendNumber(r.out, t.kind, n)
		return err
	}
	return nil
}

// binary writes bytes as JSON in the form of their type.
func (r *avroReader) binary(t *avroType, b []byte) (err error) {
	switch t.kind {
	case avroDecimal, avroFixedDecimal:
		if err = r.budget.spend(len(b)*len(b)/maxDecimal, 0); err == nil {
			r.out = appendDecimal(r.out, b, t.scale)
		}
	case avroBigDecimal:
		inner := avroReader{b: b}
		unscaled, err := inner.bytes()
		scale, bad := inner.long()
		isWellFormed := err == nil && bad == nil && len(inner.b) == 0
		if !isWellFormed || scale < -maxScale || scale > maxScale {
			return errNoNumber
		}
		return r.binary(&avroType{kind: avroDecimal, scale: int(scale)}, unscaled)
	case avroUUID:
		r.out = appendUUID(r.out, b)
	default:
		r.out = append(r.out, '"')
		r.out = append(base64.StdEncoding.AppendEncode(r.out, b), '"')
	}
	return err
}

// blocks reads the elements of an array, or the entries of a map in their encoded order. They come
// in blocks that start with their number of elements. An empty block is the last.
func (r *avroReader) blocks(t *avroType, depth int) error {
	begin, end := byte('['), byte(']')
	if t.kind == avroMap {
		begin, end = '{', '}'
	}
	r.out = append(r.out, begin)
	for first := true; ; {
		n, err := r.long()
		if err != nil {
			return err
		}
		if n == 0 {
			r.out = append(r.out, end)
			return nil
		}
		if n < 0 { // the block's size in bytes follows, for decoders that skip blocks
			if _, err := r.long(); err != nil {
				return err
			}
			n = -n
		}
		for ; n != 0; n-- {
			if !first {
				r.out = append(r.out, ',')
			}
			first = false
			if t.kind == avroMap {
				key, err := r.bytes()
				if err != nil {
					return err
				}
				r.out = append(jsontext.AppendQuoted(r.out, key), ':')
			}
			if err := r.read(t.elements, depth+1); err != nil {
				return err
			}
		}
	}
}

func (r *avroReader) next(n int) ([]byte, error) {
	if n < 0 || n > len(r.b) {
		return nil, errTruncated
	}
	b := r.b[:n]
	r.b = r.b[n:]
	return b, nil
}

func (r *avroReader) bytes() ([]byte, error) {
	n, err := r.long()
	if err != nil {
		return nil, err
	}
	if n < 0 || n > int64(len(r.b)) {
		return nil, errTruncated
	}
	return r.next(int(n))
}

var errNoNumber = errors.New("the value contains a malformed number")

func (r *avroReader) long() (int64, error) {
	n, size := binary.Varint(r.b)
	switch {
	case size == 0:
		return 0, errTruncated
	case size < 0:
		return 0, errNoNumber
	}
	r.b = r.b[size:]
	return n, nil
}

// index reads the index of a branch or a symbol, out of the given number.
func (r *avroReader) index(of int) (int, error) {
	n, err := r.long()
	if err == nil && (n < 0 || n >= int64(of)) {
		err = fmt.Errorf("the value names choice %d of %d: it was encoded with another schema", n+1, of)
	}
	return int(n), err
}
