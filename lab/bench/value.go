package bench

import (
	"bytes"
	"errors"
	"fmt"
)

// A record's value is JSON with a fixed layout, so that the load can read it without a parser:
//
//	{"t":1700000000000000000,"n":"0000000042","p":"xxxx…"}
//
// t is the time when the record was made, in unix nanoseconds. n counts the records of its key from
// zero. Both always have the same number of digits: t until the year 2286.
const (
	stampMark   = `{"t":`
	stampDigits = 19
	countMark   = `,"n":"`
	countDigits = 10
	// stampLen is the length from the end of stampMark to the end of n.
	stampLen = stampDigits + len(countMark) + countDigits
	// MinSize is the size of the shortest value.
	MinSize = len(stampMark) + stampLen + len(`","p":""}`)
)

var stampBytes = []byte(stampMark)

var errValue = errors.New("a record that this program did not write")

// appendValue appends a value of size bytes, which must be at least MinSize.
func appendValue(dst []byte, t int64, n uint64, size int) []byte {
	dst = append(dst, stampMark...)
	dst = appendDigits(dst, uint64(t), stampDigits)
	dst = append(dst, countMark...)
	dst = appendDigits(dst, n, countDigits)
	dst = append(dst, `","p":"`...)
	for range size - MinSize {
		dst = append(dst, 'x')
	}
	return append(dst, `"}`...)
}

// setStamp replaces t and n in a value, or in a frame that contains one. at is the index of the
// value.
func setStamp(b []byte, at int, t int64, n uint64) {
	putDigits(b[at+len(stampMark):], uint64(t), stampDigits)
	putDigits(b[at+len(stampMark)+stampDigits+len(countMark):], n, countDigits)
}

func appendDigits(dst []byte, v uint64, digits int) []byte {
	dst = append(dst, "0000000000000000000"[:digits]...)
	putDigits(dst[len(dst)-digits:], v, digits)
	return dst
}

func putDigits(b []byte, v uint64, digits int) {
	for i := digits - 1; i >= 0; i-- {
		b[i] = byte('0' + v%10)
		v /= 10
	}
}

// nextStamp finds the first value in b. It returns t, n and the rest of b. found is false if there
// is no value.
func nextStamp(b []byte) (t int64, n uint64, rest []byte, found bool, err error) {
	i := bytes.Index(b, stampBytes)
	if i < 0 {
		return 0, 0, nil, false, nil
	}
	b = b[i+len(stampMark):]
	quotes := 0 // number of quotes around t: Protobuf's JSON has them
	if len(b) > 0 && b[0] == '"' {
		b, quotes = b[1:], 1
	}
	if len(b) < stampLen+quotes {
		return 0, 0, nil, false, errValue
	}
	v, ok1 := digits(b[:stampDigits])
	b = b[stampDigits+quotes:]
	n, ok2 := digits(b[len(countMark) : stampLen-stampDigits])
	if !ok1 || !ok2 || string(b[:len(countMark)]) != countMark {
		return 0, 0, nil, false, errValue
	}
	return int64(v), n, b[stampLen-stampDigits:], true, nil
}

func digits(b []byte) (v uint64, ok bool) {
	for _, c := range b {
		c -= '0'
		if c > 9 {
			return 0, false
		}
		v = v*10 + uint64(c)
	}
	return v, true
}

// quote is the text of a quote of prices, with a digit at each #. Most of the text is the same in
// all quotes.
const quote = "symbol=EURUSD name=Euro / US Dollar exchange=XNAS currency=USD state=REGULAR bid=1.0#### ask=1.0#### bid_size=##00 " +
	"ask_size=##00 volume=######## open=1.08450 high=1.09120 low=1.08010 close=1.08440 year_high=1.12750 year_low=1.01780 " +
	"halted=false tick=0.00001 lot=100000 settlement=T+2 venue=London source=composite delay=0 "

// fillQuote replaces the filler of a value by a quote. seed determines its digits.
func fillQuote(value []byte, seed uint64) {
	filler := value[MinSize-len(`"}`) : len(value)-len(`"}`)]
	for i := range filler {
		c := quote[i%len(quote)]
		if c == '#' {
			seed = seed*6364136223846793005 + 1442695040888963407
			c = '0' + byte(seed>>33%10)
		}
		filler[i] = c
	}
}

// keyName returns the key of a record, which is also the channel in Centrifugo.
func keyName(key int) string { return fmt.Sprintf("k%05d", key) }
