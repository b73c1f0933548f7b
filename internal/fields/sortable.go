package fields

import (
	"bytes"
	"math"
	"strconv"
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

// The directions, as they follow the name of a field.
const (
	Ascending  Direction = "[asc]"
	Descending Direction = "[desc]"
)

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

// AppendSortable appends the segment of a valid JSON value. value may be empty.
func AppendSortable(dst, value []byte, d Direction) []byte {
	value = Unwrap(value)
	if len(value) == 0 {
		return append(dst, Last...)
	}
	start := len(dst)
	switch value[0] {
	case 'n', '{', '[':
		return append(dst, Last...)
	case 'f':
		return d.apply(append(dst, classFalse), start)
	case 't':
		return d.apply(append(dst, classTrue), start)
	case '"':
		text := value[1 : len(value)-1]
		if bytes.IndexByte(text, '\\') >= 0 {
			text = content(value)
		}
		return AppendSortableText(dst, text, d)
	}
	return AppendSortableText(dst, value, d)
}

// AppendSortableText appends the segment of a text, such as a header. As in filters, one that looks like a
// number or a time is one: JSON has no other form for decimals and times.
func AppendSortableText(dst, text []byte, d Direction) []byte {
	if IsPlaceholder(text) {
		return append(dst, Last...)
	}
	return d.apply(appendAscending(dst, text), len(dst))
}

// Describe says for people what kind of value has made a segment.
func (d Direction) Describe(segment []byte) string {
	if string(segment) == Last {
		return "has no value and comes last"
	}
	switch class := d.apply([]byte{segment[0]}, 0)[0]; {
	case class <= classTrue:
		return "is a boolean"
	case class <= classNaN:
		return "is a number"
	case class <= classMoment:
		return "is a time"
	}
	return "is a text"
}

// apply gives the ascending segment at the end of a key this direction.
func (d Direction) apply(key []byte, start int) []byte {
	if d == Descending {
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

func appendAscending(dst, text []byte) []byte {
	if n, ok := ParseNumber(text); ok {
		return n.appendSortable(dst)
	}
	if n, ok := ParseInfinity(text); ok {
		return n.appendSortable(dst)
	}
	if string(text) == "NaN" || string(text) == "NAN" { // the second is Debezium's, for a decimal
		return append(dst, classNaN)
	}
	if t, ok := ParseTime(text); ok {
		return t.appendSortable(dst)
	}
	dst = append(dst, classText)
	for _, c := range text[:min(len(text), sortedBytes)] {
		dst = append(dst, 'a'+c>>4, 'a'+c&0xf)
	}
	return append(dst, endOfBody)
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
