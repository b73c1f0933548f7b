package port

import (
	"bytes"
	"slices"
	"strconv"
)

// maxSubjectDigits is more than any decimal of Flink or MySQL has. Without a limit, 1e999999999 would fill the memory.
const maxSubjectDigits = 100

// WriteOutNumber returns the text that a valid JSON value has in a subject if it is a number with an exponent: 4E+1
// becomes 40, as a token or an app has that id, and 1.50e-2 becomes 0.015. Any other value stays as it is, and so does
// a number that would get more than maxSubjectDigits digits.
func WriteOutNumber(json []byte) (text []byte, isChanged bool) {
	unsigned, isNegative := bytes.CutPrefix(json, []byte("-"))
	e := 0
	for e < len(unsigned) && ('0' <= unsigned[e] && unsigned[e] <= '9' || unsigned[e] == '.') {
		e++
	}
	if e == 0 || e == len(unsigned) {
		return json, false
	}
	exponent, err := strconv.ParseInt(string(unsigned[e+1:]), 10, 30)
	if err != nil {
		return json, false
	}
	whole, fraction, _ := bytes.Cut(unsigned[:e], []byte("."))
	digits := bytes.TrimLeft(slices.Concat(whole, fraction), "0")
	point := len(digits) - len(fraction) + int(exponent) // This many digits come before the point.
	digits = bytes.TrimRight(digits, "0")
	if len(digits) == 0 {
		return []byte("0"), true
	}
	leadingZeros, trailingZeros := max(0, 1-point), max(0, point-len(digits))
	if leadingZeros+len(digits)+trailingZeros > maxSubjectDigits {
		return json, false
	}
	text = slices.Concat(bytes.Repeat([]byte("0"), leadingZeros), digits, bytes.Repeat([]byte("0"), trailingZeros))
	if point += leadingZeros; point < len(text) {
		text = slices.Insert(text, point, '.')
	}
	if isNegative {
		text = slices.Insert(text, 0, '-')
	}
	return text, true
}
