package fields

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// This file turns a value into a segment of a key whose bytes sort as the values do. Nodes, apps and page
// tokens store such keys, so THE ENCODING MUST NOT CHANGE, and neither may what it takes for a number or
// a time. testdata/sortable.txt has examples.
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
// No segment begins with another one. So what follows it in a key matters only among equal values.

// A Direction is the order of a sorted mapping's field. The zero value means that the field is not sorted.
type Direction string

// The directions, as they follow the name of a field. Between the word and the closing bracket there may be a
// collation, as in [asc:text].
const (
	Ascending  Direction = "[asc]"
	Descending Direction = "[desc]"
)

// The collations. Both treat every text, number and boolean as a text.
const (
	collateText   = ":text"   // compares the bytes
	collateNoCase = ":nocase" // compares the bytes after appendFolded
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

// Last is the segment of what has no order: null, a missing field, an object or an array. It comes after
// all others, in both directions.
const Last = "null"

// The classes, in ascending order. All come before the first letter of Last.
const (
	classFalse byte = 'a' + iota
	classTrue
	classMinusInfinity
	classNegative
	classZero
	classPositive
	classInfinity
	classNaN // above all numbers, as in PostgreSQL
	classTimeOfDay
	classMoment
	classText
)

// Values that differ only after so many digits or bytes are equal. Every node has each key in memory.
const (
	sortedDigits = 100
	sortedBytes  = 64
)

// endOfBody is less than every digit and letter, and its inverse is greater.
const endOfBody = '-'

// AppendSortable appends the segment of a valid JSON value, and returns the value's kind. An empty value stands
// for a missing field.
func AppendSortable(dst, value []byte, d Direction) ([]byte, Kind) {
	value = Unwrap(value)
	switch {
	case len(value) == 0:
		return append(dst, Last...), KindMissing
	case value[0] == 'n':
		return append(dst, Last...), KindNull
	case value[0] == '"':
		return appendString(dst, value, d)
	case Unavailable(value):
		return append(dst, Last...), KindPlaceholder
	case value[0] == '[':
		return append(dst, Last...), KindArray
	case value[0] == '{':
		return append(dst, Last...), KindObject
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
		return append(dst, Last...), KindPlaceholder
	}
	start := len(dst)
	switch d.collation() {
	case collateText:
		dst, kind = appendText(dst, text)
	case collateNoCase:
		var buffer [sortedBytes + utf8.UTFMax]byte
		lower := appendFolded(buffer[:0], text, sortedBytes)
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

// apply gives the ascending segment at the end of a key this direction.
func (d Direction) apply(key []byte, start int) []byte {
	if d.isDescending() {
		key[start] = classFalse + (classText - key[start])
		invert(key[start+1:])
	}
	return key
}

// invert reverses the order of bodies.
func invert(body []byte) {
	for i, c := range body {
		switch {
		case c == endOfBody:
			body[i] = 'z'
		case c == 'z':
			body[i] = endOfBody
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
	if string(text) == "NaN" || string(text) == "NAN" { // the second is Debezium's, for a decimal
		return append(dst, classNaN), KindNonFinite | Lossy
	}
	if t, ok := ParseTime(text); ok {
		return t.appendSortable(dst), t.kind(text)
	}
	return appendText(dst, text)
}

func appendText(dst, text []byte) ([]byte, Kind) {
	dst = append(dst, classText)
	for _, c := range text[:min(len(text), sortedBytes)] {
		dst = append(dst, 'a'+c>>4, 'a'+c&0xf)
	}
	return append(dst, endOfBody), KindText | lossyIf(len(text) > sortedBytes)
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
	return d.Huge() || topDigits+len(d.rest)-bytes.Count(d.rest, []byte(".")) > sortedDigits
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
	return KindMoment | truncated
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
		if len(dst)-digits == sortedDigits {
			break
		}
		if c != '.' {
			dst = append(dst, c)
		}
	}
	dst = endDigits(dst, digits)
	if d.sign < 0 {
		dst[class] = classNegative
		invert(dst[class+1:])
	}
	return dst
}

func (t Time) appendSortable(dst []byte) []byte {
	class := classMoment
	if t.ofDay {
		class = classTimeOfDay
	}
	dst = appendInteger(append(dst, class), t.seconds)
	digits := len(dst)
	for worth := int32(1e8); worth > 0; worth /= 10 {
		dst = append(dst, '0'+byte(t.nanos/worth%10))
	}
	return endDigits(dst, digits)
}

// endDigits ends a body whose digits begin at start.
func endDigits(key []byte, start int) []byte {
	digits := bytes.TrimRight(key[start:], "0")
	return append(key[:start+len(digits)], endOfBody)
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
