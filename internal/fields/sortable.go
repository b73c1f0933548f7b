package fields

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// This file implements an order-preserving encoding: it turns a value into a key segment whose bytes sort like the
// values. Nodes, apps and page tokens store such keys, so THE ENCODING MUST NOT CHANGE, and neither may the rules for
// which texts count as numbers or times. testdata/sortable.txt has examples.
//
//	segment = class body | "null"
//	body    = integer digits "-"   a number: the exponent of its first digit, and its digits
//	        | integer digits "-"   a time: its seconds, and their fraction
//	        | letters "-"          a text: two of the letters a to p for each byte
//	        | nothing              the class has one value
//	integer = "1" count digits     count is a letter: a for one digit, b for two
//	        | "0" count digits     below zero: count and digits are inverted
//
// The digits before a "-" have no zeros at their end, so equal values have equal segments. The body of a
// negative number is inverted. A descending segment has its class and its body inverted.
//
// The encoding is prefix-free, so the rest of a key affects the order only among equal values.

// A Direction is the order of a sorted mapping's field. The zero value means that the field is not sorted.
type Direction string

// A direction follows the name of a field. It may have a collation before its closing bracket, as in [asc:text].
const (
	Ascending  Direction = "[asc]"
	Descending Direction = "[desc]"
)

// Both collations treat every string, number and boolean as text.
const (
	collateText   = ":text"   // This collation compares the bytes.
	collateNoCase = ":nocase" // This collation compares the bytes after appendFolded.
)

func (d Direction) isDescending() bool { return strings.HasPrefix(string(d), "[desc") }

// collation returns collateText, collateNoCase, or an empty string if values sort by their kinds.
func (d Direction) collation() string {
	if colon := strings.IndexByte(string(d), ':'); colon >= 0 {
		return string(d[colon : len(d)-1])
	}
	return ""
}

// AsText returns the direction with the collation that compares bytes, such as [desc:text] for [desc].
func (d Direction) AsText() Direction {
	if d.isDescending() {
		return "[desc" + collateText + "]"
	}
	return "[asc" + collateText + "]"
}

// NullSegment is the segment of null, a missing field, an object, an array and Debezium's placeholder. It sorts after
// all other segments, in both directions.
const NullSegment = "null"

// A class is the first byte of a segment. The classes are in ascending order, and all sort before the first letter of
// NullSegment.
const (
	classFalse byte = 'a' + iota
	classTrue
	classMinusInfinity
	classNegative
	classZero
	classPositive
	classInfinity
	classNaN // NaN sorts above all numbers, as in PostgreSQL.
	classTimeOfDay
	classTimestamp
	classText
)

// Longer values are truncated to these lengths, because every node keeps each key in memory.
const (
	maxSortDigits = 100
	maxSortBytes  = 64
)

// bodyTerminator is less than every digit and letter, and its inverse is greater.
const bodyTerminator = '-'

// AppendSortable appends the segment of a valid JSON value, and returns the value's kind. An empty value stands
// for a missing field.
func AppendSortable(dst, value []byte, d Direction) ([]byte, Kind) {
	value = Unwrap(value)
	switch {
	case len(value) == 0:
		return append(dst, NullSegment...), KindMissing
	case value[0] == 'n':
		return append(dst, NullSegment...), KindNull
	case value[0] == '"':
		return appendString(dst, value, d)
	case Unavailable(value):
		return append(dst, NullSegment...), KindPlaceholder
	case value[0] == '[':
		return append(dst, NullSegment...), KindArray
	case value[0] == '{':
		return append(dst, NullSegment...), KindObject
	case d.collation() != "":
		return AppendSortableText(dst, value, d)
	case value[0] == 'f':
		return d.apply(append(dst, classFalse), len(dst)), KindBoolean
	case value[0] == 't':
		return d.apply(append(dst, classTrue), len(dst)), KindBoolean
	}
	n, _ := ParseNumber(value)
	return d.apply(n.appendSortable(dst), len(dst)), KindNumber | lossyIf(n.isTruncated())
}

// appendString is AppendSortable for a JSON string.
func appendString(dst, quoted []byte, d Direction) ([]byte, Kind) {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return AppendSortableText(dst, quoted[1:len(quoted)-1], d)
	}
	// Unquoting replaces invalid UTF-8, and gives an empty text for half of a surrogate pair.
	text, ok := jsontext.AppendUnquoted(nil, quoted)
	dst, kind := AppendSortableText(dst, text, d)
	return dst, kind | lossyIf(!ok || !utf8.Valid(quoted))
}

// AppendSortableText appends the segment of a text, such as a header, and returns its kind. Without a collation, a
// text that looks like a number or a time counts as one, as in filters: JSON has no other form for decimals and times.
func AppendSortableText(dst, text []byte, d Direction) (_ []byte, kind Kind) {
	if IsPlaceholder(text) {
		return append(dst, NullSegment...), KindPlaceholder
	}
	start := len(dst)
	switch d.collation() {
	case collateText:
		dst, kind = appendText(dst, text)
	case collateNoCase:
		var buffer [maxSortBytes + utf8.UTFMax]byte
		lower := appendFolded(buffer[:0], text, maxSortBytes)
		dst, kind = appendText(dst, lower)
		kind |= lossyIf(!bytes.Equal(lower, text))
	default:
		dst, kind = appendAscending(dst, text)
	}
	return d.apply(dst, start), kind
}

func lossyIf(isLossy bool) Kind {
	if isLossy {
		return Lossy
	}
	return 0
}

// apply converts the ascending segment at key[start:] to this direction, in place.
func (d Direction) apply(key []byte, start int) []byte {
	if d.isDescending() {
		key[start] = classFalse + (classText - key[start])
		invert(key[start+1:])
	}
	return key
}

// invert replaces each byte of a body with its complement, which reverses the sort order.
func invert(body []byte) {
	for i, c := range body {
		switch {
		case c == bodyTerminator:
			body[i] = 'z'
		case c == 'z':
			body[i] = bodyTerminator
		case isDigit(c):
			body[i] = '0' + ('9' - c)
		default:
			body[i] = 'a' + ('y' - c)
		}
	}
}

func appendAscending(dst, text []byte) ([]byte, Kind) {
	if n, ok := ParseNumber(text); ok {
		return n.appendSortable(dst), KindNumber | lossyIf(n.isTruncated() || !isPlainDecimal(text))
	}
	if n, ok := ParseInfinity(text); ok {
		return n.appendSortable(dst), KindNonFinite | Lossy
	}
	if string(text) == "NaN" || string(text) == "NAN" { // Debezium writes NAN for a decimal.
		return append(dst, classNaN), KindNonFinite | Lossy
	}
	if t, ok := ParseTime(text); ok {
		return t.appendSortable(dst), t.kind(text)
	}
	return appendText(dst, text)
}

func appendText(dst, text []byte) ([]byte, Kind) {
	dst = append(dst, classText)
	for _, c := range text[:min(len(text), maxSortBytes)] {
		dst = append(dst, 'a'+c>>4, 'a'+c&0xf)
	}
	return append(dst, bodyTerminator), KindText | lossyIf(len(text) > maxSortBytes)
}

// isPlainDecimal reports whether the text of a number is in its shortest form without an exponent. Each number has only
// one such form. The ids "007", "7.0" and "7e0" differ from "7", although they sort as the same number.
func isPlainDecimal(number []byte) bool {
	whole, fraction, hasPoint := bytes.Cut(bytes.TrimPrefix(number, []byte("-")), []byte("."))
	switch {
	case bytes.ContainsAny(number, "+eE"), string(number) == "-0":
		return false
	case len(whole) == 0, len(whole) > 1 && whole[0] == '0':
		return false
	}
	return !hasPoint || len(fraction) > 0 && fraction[len(fraction)-1] != '0'
}

// isTruncated reports whether the number's segment lacks some of its digits or of its exponent.
func (d *Number) isTruncated() bool {
	return d.Huge() || topDigits+len(d.rest)-bytes.Count(d.rest, []byte(".")) > maxSortDigits
}

// kind returns the kind of a time that was parsed from text.
func (t Time) kind(text []byte) Kind {
	const nanoDigits = 9
	_, fraction, _ := bytes.Cut(text, []byte("."))
	truncated := lossyIf((&timeReader{rest: fraction}).digits() > nanoDigits)
	switch {
	case t.seconds == math.MaxInt64 || t.seconds == -math.MaxInt64:
		return KindNonFinite | Lossy
	case t.ofDay:
		return KindTimeOfDay | truncated
	}
	return KindTimestamp | truncated
}

func (d *Number) appendSortable(dst []byte) []byte {
	switch {
	case d.sign == 0:
		return append(dst, classZero)
	case d.size == math.MaxInt64 && d.sign < 0:
		return append(dst, classMinusInfinity)
	case d.size == math.MaxInt64:
		return append(dst, classInfinity)
	}
	class := len(dst)
	dst = appendInteger(append(dst, classPositive), d.size)
	digits := len(dst)
	dst = strconv.AppendUint(dst, d.top, 10)
	for _, c := range d.rest {
		if len(dst)-digits == maxSortDigits {
			break
		}
		if c != '.' {
			dst = append(dst, c)
		}
	}
	dst = terminateDigits(dst, digits)
	if d.sign < 0 {
		dst[class] = classNegative
		invert(dst[class+1:])
	}
	return dst
}

func (t Time) appendSortable(dst []byte) []byte {
	class := classTimestamp
	if t.ofDay {
		class = classTimeOfDay
	}
	dst = appendInteger(append(dst, class), t.seconds)
	digits := len(dst)
	for placeValue := int32(1e8); placeValue > 0; placeValue /= 10 {
		dst = append(dst, '0'+byte(t.nanos/placeValue%10))
	}
	return terminateDigits(dst, digits)
}

// terminateDigits removes the trailing zeros from the digits at key[start:], and appends bodyTerminator.
func terminateDigits(key []byte, start int) []byte {
	digits := bytes.TrimRight(key[start:], "0")
	return append(key[:start+len(digits)], bodyTerminator)
}

func appendInteger(dst []byte, n int64) []byte {
	sign := len(dst)
	dst = append(dst, '1', 'a')
	dst = strconv.AppendInt(dst, max(n, -n), 10)
	dst[sign+1] += byte(len(dst) - sign - len("1a0"))
	if n < 0 {
		dst[sign] = '0'
		invert(dst[sign+1:])
	}
	return dst
}
