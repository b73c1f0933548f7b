package schema

import (
	"encoding/base64"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// A row looks the same whichever converter has written it. So it does not get Protobuf's own JSON,
// which renames columns, quotes large numbers and leaves out what is null.

// AppendRow implements port.RowReader.
func (r *protobufReader) AppendRow(dst, value []byte) ([]byte, error) {
	which, rest, err := r.message(value)
	if err != nil {
		return dst, err
	}
	m, err := r.withoutExtensions().parse(value, which, rest)
	if err != nil {
		return dst, err
	}
	w := rowWriter{out: dst, made: len(dst), budget: forRecord(value)}
	w.message(m)
	return w.out, nil
}

// A rowWriter writes a message as JSON. It panics with overBudget: see contained.
type rowWriter struct {
	out    []byte
	made   int // how much of out was counted against the budget
	budget *budget
}

func (w *rowWriter) spend(steps int) {
	if err := w.budget.spend(steps, len(w.out)-w.made); err != nil {
		panic(err)
	}
	w.made = len(w.out)
}

func (w *rowWriter) comma(i int) {
	if i > 0 {
		w.out = append(w.out, ',')
	}
}

func (w *rowWriter) message(m protoreflect.Message) {
	if w.logical(m) {
		return
	}
	w.out = append(w.out, '{')
	for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		w.comma(i)
		w.out = append(jsontext.AppendQuoted(w.out, f.Name()), ':')
		w.field(m, f)
		w.spend(1)
	}
	w.out = append(w.out, '}')
}

func (w *rowWriter) field(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	switch v := m.Get(f); {
	case f.IsMap():
		var keys []protoreflect.MapKey
		for key := range v.Map().Range {
			keys = append(keys, key)
		}
		slices.SortFunc(keys, func(a, b protoreflect.MapKey) int { return strings.Compare(a.String(), b.String()) })
		w.out = append(w.out, '{')
		for i, key := range keys {
			w.comma(i)
			w.out = append(jsontext.AppendQuoted(w.out, key.String()), ':')
			w.value(f.MapValue(), v.Map().Get(key))
		}
		w.out = append(w.out, '}')
	case f.IsList():
		w.out = append(w.out, '[')
		for i := range v.List().Len() {
			w.comma(i)
			w.value(f, v.List().Get(i))
		}
		w.out = append(w.out, ']')
	case f.HasPresence() && !m.Has(f):
		w.out = append(w.out, "null"...)
	default:
		w.value(f, v)
	}
}

func (w *rowWriter) value(f protoreflect.FieldDescriptor, value protoreflect.Value) {
	switch v := value.Interface().(type) {
	case protoreflect.Message:
		w.message(v)
	case string:
		w.out = jsontext.AppendQuoted(w.out, v)
	case []byte:
		w.out = append(base64.StdEncoding.AppendEncode(append(w.out, '"'), v), '"')
	case float32:
		w.out = appendFloat(w.out, float64(v), 32)
	case float64:
		w.out = appendFloat(w.out, v, 64)
	case protoreflect.EnumNumber:
		if known := f.Enum().Values().ByNumber(v); known != nil {
			w.out = jsontext.AppendQuoted(w.out, known.Name())
		} else {
			w.out = strconv.AppendInt(w.out, int64(v), 10)
		}
	default: // true, false and whole numbers
		w.out = append(w.out, value.String()...)
	}
	w.spend(1)
}

// logical writes a message that stands for one value, and reports whether it is one.
func (w *rowWriter) logical(m protoreflect.Message) bool {
	d := m.Descriptor()
	get := func(name protoreflect.Name) any {
		if f := d.Fields().ByName(name); f != nil {
			return m.Get(f).Interface()
		}
		return nil
	}
	number := func(name protoreflect.Name) int {
		n, _ := get(name).(int32)
		return int(n)
	}
	switch name := d.FullName(); {
	case name == "confluent.type.Decimal" || d.Name() == "VariableScaleDecimal":
		unscaled, ok := get("value").([]byte)
		scale := number("scale")
		if !ok || max(scale, -scale) > maxScale {
			return false
		}
		w.spend(len(unscaled) * len(unscaled) / maxDecimal)
		w.out = appendDecimal(w.out, unscaled, scale)
	case name == "google.type.Date":
		w.out = appendTime(w.out, time.Date(number("year"), time.Month(number("month")), number("day"), 0, 0, 0, 0, time.UTC), time.DateOnly)
	case name == "google.type.TimeOfDay": // Kafka Connect's times have milliseconds
		seconds := (int64(number("hours"))*60+int64(number("minutes")))*60 + int64(number("seconds"))
		w.out = appendTimeOfDay(w.out, seconds*1000+int64(number("nanos")/1e6), 3)
	case name == "google.protobuf.Timestamp":
		seconds, _ := get("seconds").(int64)
		w.out = appendInstant(w.out, time.Unix(seconds, int64(number("nanos"))), "2006-01-02T15:04:05.000Z")
	case d.ParentFile().Path() == "google/protobuf/wrappers.proto" && d.Fields().Len() == 1:
		w.field(m, d.Fields().Get(0))
	default:
		return false
	}
	return true
}
