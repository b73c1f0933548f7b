package schema

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
	"uuid"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// reads reports whether a scalar value gives the same JSON again after it was encoded and decoded.
func (t *avroType) reads(written, json []byte) bool {
	r := avroReader{b: written, budget: *forRecord(written)}
	if r.read(t, 0) != nil {
		return false
	}
	if json[0] == '"' && r.out[0] == '"' {
		given, _ := jsontext.Unquote(json)
		read, _ := jsontext.Unquote(r.out)
		return given == read
	}
	given, err := strconv.ParseFloat(string(json), 64)
	read, bad := strconv.ParseFloat(string(r.out), 64)
	return bytes.Equal(json, r.out) || err == nil && bad == nil && math.Float64bits(given) == math.Float64bits(read)
}

// scalar encodes a value that is not a record, array, map or union.
func (w *avroWriter) scalar(dst []byte, t *avroType, json []byte) ([]byte, error) {
	kind := t.kind
	if w.plain {
		kind = t.base
	}
	text, isText := "", false
	if json[0] == '"' {
		text, isText = jsontext.Unquote(json)
		isText = isText && utf8.ValidString(text)
	}
	switch kind {
	case avroNull:
		if string(json) != "null" {
			return dst, want("null", json)
		}
		return dst, nil
	case avroBoolean:
		switch string(json) {
		case "true":
			return append(dst, 1), nil
		case "false":
			return append(dst, 0), nil
		}
		return dst, want("true or false", json)
	case avroFloat, avroDouble:
		return appendFloating(dst, kind, json)
	case avroDecimal, avroFixedDecimal, avroBigDecimal:
		// The time grows with the square of the digits. The budget has room for the longest decimal that can be decoded.
		if err := w.spend(len(json)*len(json)/(8*maxDecimal), 0); err != nil {
			return dst, err
		}
		if kind == avroBigDecimal {
			return appendBigDecimal(dst, text, json)
		}
		return appendUnscaled(dst, t, text, json)
	case avroString, avroTextUUID:
		if !isText {
			return dst, want("text", json)
		}
		if _, ok := parseUUID(text); !ok && kind == avroTextUUID {
			return dst, want("a UUID", json)
		}
		return append(binary.AppendVarint(dst, int64(len(text))), text...), nil
	case avroEnum:
		if isText {
			if i := slices.Index(t.symbols, string(jsontext.AppendQuoted(nil, text))); i >= 0 {
				return binary.AppendVarint(dst, int64(i)), nil
			}
		}
		return dst, want("one of "+strings.Join(t.symbols, ", "), json)
	case avroBytes, avroFixed:
		b, ok := fromBase64(text)
		if w.plain {
			b, ok = fromCharacters(text)
		}
		switch {
		case !isText || !ok:
			return dst, want("Base64", json)
		case kind == avroBytes:
			return append(binary.AppendVarint(dst, int64(len(b))), b...), nil
		case len(b) != t.size:
			return dst, &mismatchError{why: fmt.Sprintf("want %d bytes, not %d", t.size, len(b))}
		}
		return append(dst, b...), nil
	case avroUUID:
		id, ok := parseUUID(text)
		if !ok {
			return dst, want("a UUID", json)
		}
		return append(dst, id[:]...), nil
	}
	n, ok := numberOf(kind, text, json)
	code := isText && t.base == kind && strconv.FormatInt(n, 10) != text // such as "007"
	if !ok || code && !w.key {
		return dst, want(formOf[kind], json)
	}
	return binary.AppendVarint(dst, n), nil
}

// parseUUID parses a UUID in the usual form with hyphens. The library's other forms have other lengths.
func parseUUID(text string) (uuid.UUID, bool) {
	if len(text) != 36 {
		return uuid.Nil(), false
	}
	id, err := uuid.Parse(text)
	return id, err == nil
}

// fromBase64 accepts only the form that encoding would produce. The library alone would ignore line
// breaks.
func fromBase64(text string) ([]byte, bool) {
	b, err := base64.StdEncoding.Strict().DecodeString(text)
	return b, err == nil && len(text) == base64.StdEncoding.EncodedLen(len(b))
}

func fromCharacters(text string) ([]byte, bool) {
	b := make([]byte, 0, len(text))
	for _, r := range text {
		if r > 0xff {
			return nil, false
		}
		b = append(b, byte(r))
	}
	return b, true
}

// appendFloating appends a number. A fraction may be rounded, as usual. But a whole number must
// keep all its digits, and a number other than 0 must not become 0.
func appendFloating(dst []byte, kind avroKind, json []byte) ([]byte, error) {
	bits, name := 64, "double"
	if kind == avroFloat {
		bits, name = 32, "float"
	}
	text := string(json)
	named := false
	switch text {
	case `"NaN"`, `"Infinity"`, `"-Infinity"`:
		text, named = text[1:len(text)-1], true
	default:
		if json[0] != '-' && (json[0] < '0' || json[0] > '9') {
			return dst, want("a number", json)
		}
	}
	v, err := strconv.ParseFloat(text, bits)
	digits, _, _ := strings.Cut(strings.ToLower(text), "e")
	whole := !named && !strings.ContainsAny(text, ".eE")
	underflows := v == 0 && strings.Trim(digits, "-0.") != ""
	losesDigits := whole && v != 0 && strconv.FormatFloat(v, 'f', -1, bits) != text
	if err != nil || underflows || losesDigits {
		return dst, want("a number that a "+name+" can hold", json)
	}
	if math.IsNaN(v) { // Java writes these bits, and Go's NaN has others.
		v = math.Float64frombits(0x7ff8 << 48)
	}
	if kind == avroFloat {
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(v))), nil
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(v)), nil
}

// formOf describes the JSON form of whole numbers and of their logical types, for errors.
var formOf = map[avroKind]string{
	avroInt: "a whole number of 32 bits", avroLong: "a whole number of 64 bits",
	avroDate:                 `a date such as "2023-11-14"`,
	avroTimeMillis:           `a time such as "22:13:20.000"`,
	avroTimeMicros:           `a time such as "22:13:20.000000"`,
	avroTimestampMillis:      `a time such as "2023-11-14T22:13:20.000Z"`,
	avroTimestampMicros:      `a time such as "2023-11-14T22:13:20.000000Z"`,
	avroTimestampNanos:       `a time such as "2023-11-14T22:13:20.000000000Z" from 1678 to 2261`,
	avroLocalTimestampMillis: `a time such as "2023-11-14T22:13:20.000"`,
	avroLocalTimestampMicros: `a time such as "2023-11-14T22:13:20.000000"`,
	avroLocalTimestampNanos:  `a time such as "2023-11-14T22:13:20.000000000" from 1678 to 2261`,
}

// timeForms has the layout of each time type, and the unit in which it is encoded.
var timeForms = map[avroKind]struct {
	layout string
	unit   time.Duration
}{
	avroTimeMillis:           {"15:04:05", time.Millisecond},
	avroTimeMicros:           {"15:04:05", time.Microsecond},
	avroTimestampMillis:      {time.RFC3339, time.Millisecond},
	avroTimestampMicros:      {time.RFC3339, time.Microsecond},
	avroTimestampNanos:       {time.RFC3339, time.Nanosecond},
	avroLocalTimestampMillis: {"2006-01-02T15:04:05", time.Millisecond},
	avroLocalTimestampMicros: {"2006-01-02T15:04:05", time.Microsecond},
	avroLocalTimestampNanos:  {"2006-01-02T15:04:05", time.Nanosecond},
}

// numberOf returns the number that encodes a value. The JSON has that number itself, or text.
func numberOf(kind avroKind, text string, json []byte) (n int64, ok bool) {
	const day = 24 * time.Hour
	form := timeForms[kind]
	switch {
	case json[0] != '"':
		var err error
		n, err = strconv.ParseInt(string(json), 10, 64)
		ok = err == nil
	case kind == avroInt || kind == avroLong: // apps use text for numbers of more than 53 bits
		var err error
		n, err = strconv.ParseInt(text, 10, 64)
		ok = err == nil
	case kind == avroDate:
		t, err := parseTime(time.DateOnly, text)
		n, ok = t.Unix()/int64(day/time.Second), err == nil
	default:
		n, ok = timeOf(text, form.layout, form.unit)
	}
	switch kind {
	case avroInt, avroDate:
		ok = ok && n == int64(int32(n))
	case avroTimeMillis, avroTimeMicros:
		ok = ok && n >= 0 && n < int64(day/form.unit)
	}
	return n, ok
}

// parseTime is time.Parse, but also accepts the years before 0 and after 9999 that appendTime writes.
func parseTime(layout, text string) (time.Time, error) {
	const cycle = 400 // The calendar repeats after so many years.
	end := 1 + strings.IndexByte(text[min(1, len(text)):], '-')
	year, err := strconv.ParseInt(text[:end], 10, 32)
	hasOtherYear := err == nil && (year < 0 || year > 9999) && fmt.Sprintf("%.4d", year) == text[:end]
	if !hasOtherYear || !strings.HasPrefix(layout, "2006") {
		return time.Parse(layout, text)
	}
	similar := 2000 + year%cycle
	t, err := time.Parse(layout, strconv.FormatInt(similar, 10)+text[end:])
	return t.UTC().AddDate(int(year-similar), 0, 0), err
}

// timeOf returns a time since 1970, or a time of day, in the given unit. It refuses a time that
// would lose digits.
func timeOf(text, layout string, unit time.Duration) (int64, bool) {
	_, fraction, _ := strings.Cut(text, ".")
	if i := strings.IndexAny(fraction, "Z+-"); i >= 0 {
		fraction = fraction[:i]
	}
	// time.Parse also accepts a fraction where the layout has none, even after a comma, and ignores
	// digits after the ninth.
	t, err := parseTime(layout, text)
	if err != nil || strings.Contains(text, ",") || len(fraction) > 9 {
		return 0, false
	}
	if t.Nanosecond()%int(unit) != 0 {
		return 0, false
	}
	if layout == timeForms[avroTimeMillis].layout {
		return int64(t.Sub(t.Truncate(24*time.Hour)) / unit), true
	}
	per := int64(time.Second / unit)
	seconds, rest := t.Unix(), int64(t.Nanosecond())/int64(unit)
	if seconds < 0 && rest > 0 {
		// This way seconds*per is no further from 0 than n, and overflows only if n does.
		seconds, rest = seconds+1, rest-per
	}
	n := seconds*per + rest
	return n, seconds == 0 || seconds*per/per == seconds && (n < 0) == (seconds < 0)
}

// appendBigDecimal appends a decimal with the scale in which it is written.
func appendBigDecimal(dst []byte, text string, json []byte) ([]byte, error) {
	if json[0] != '"' {
		text = string(json)
	}
	digits, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	_, fraction, _ := strings.Cut(digits, ".")
	power, err := strconv.ParseInt(cmp.Or(exponent, "0"), 10, 32)
	scale := len(fraction) - int(power)
	if err != nil || max(scale, -scale) > maxScale {
		return dst, want("a decimal", json)
	}
	value, err := appendUnscaled(nil, &avroType{kind: avroDecimal, scale: scale}, text, json)
	if err != nil {
		return dst, err
	}
	value = binary.AppendVarint(value, int64(scale))
	return append(binary.AppendVarint(dst, int64(len(value))), value...), nil
}

// appendUnscaled appends a decimal, which is a JSON number or text. It refuses a decimal that would
// lose digits.
func appendUnscaled(dst []byte, t *avroType, text string, json []byte) ([]byte, error) {
	if json[0] != '"' {
		text = string(json)
	}
	form := fmt.Sprintf("a decimal of at most %d digits, %d of them after the point",
		t.precision, t.scale)
	if t.precision <= 0 || t.scale < 0 {
		form = "a decimal that its schema can hold"
	}
	bad := want(form, json)
	if !jsontext.Valid([]byte(text)) {
		return dst, bad
	}
	digits, exponent, _ := strings.Cut(strings.ToLower(text), "e") // Java writes 0E-8, for example
	whole, fraction, _ := strings.Cut(digits, ".")
	n, ok := new(big.Int).SetString(whole+fraction, 10)
	power, err := strconv.Atoi(cmp.Or(exponent, "0"))
	if !ok || err != nil || max(power, -power) > maxScale {
		return dst, bad
	}
	power += t.scale - len(fraction)
	ten := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(power, -power))), nil)
	if power >= 0 {
		n.Mul(n, ten)
	} else {
		var rest big.Int
		n.QuoRem(n, ten, &rest)
		ok = rest.Sign() == 0
	}
	if !ok || t.precision > 0 && len(strings.TrimLeft(n.String(), "-")) > t.precision {
		return dst, bad
	}
	bits, size := n.BitLen(), t.size
	if n.Sign() < 0 { // -128 fits into one byte, although 128 does not.
		bits = new(big.Int).Not(n).BitLen()
	}
	if t.kind == avroDecimal {
		size = bits/8 + 1
		dst = binary.AppendVarint(dst, int64(size))
	}
	if bits >= 8*size {
		return dst, bad
	}
	if n.Sign() < 0 { // two's complement
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
	}
	return append(dst, n.FillBytes(make([]byte, size))...), nil
}
