package schema

import (
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
	"uuid"
)

// These functions write Avro's types as JSON. Each type has one form for all its values, so an app
// never has to check which form a field has.

func appendBool(dst []byte, v bool) []byte { return strconv.AppendBool(dst, v) }

// appendFloat appends a number. NaN and the infinities are strings, as in Protobuf's JSON.
func appendFloat(dst []byte, v float64, bits int) []byte {
	switch {
	case math.IsNaN(v):
		return append(dst, `"NaN"`...)
	case math.IsInf(v, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(v, -1):
		return append(dst, `"-Infinity"`...)
	}
	format := byte('f')
	if abs := math.Abs(v); abs != 0 && (abs < 1e-6 || abs >= 1e21) { // as in JavaScript
		format = 'e'
	}
	return strconv.AppendFloat(dst, v, format, -1, bits)
}

// appendNumber appends an int or a long, or the value of its logical type.
func appendNumber(dst []byte, kind avroKind, n int64) ([]byte, error) {
	const day = 24 * time.Hour
	switch kind {
	case avroDate:
		if n != int64(int32(n)) {
			return dst, errNoNumber
		}
		return appendTime(dst, time.Unix(n*int64(day/time.Second), 0), "2006-01-02"), nil
	case avroTimeMillis:
		return appendTimeOfDay(dst, n, 3), nil
	case avroTimeMicros:
		return appendTimeOfDay(dst, n, 6), nil
	case connectTimeNanos:
		return appendTimeOfDay(dst, n, 9), nil
	case avroTimestampMillis:
		return appendTime(dst, time.UnixMilli(n), "2006-01-02T15:04:05.000Z"), nil
	case avroTimestampMicros:
		return appendTime(dst, time.UnixMicro(n), "2006-01-02T15:04:05.000000Z"), nil
	case avroTimestampNanos:
		return appendTime(dst, time.Unix(0, n), "2006-01-02T15:04:05.000000000Z"), nil
	case avroLocalTimestampMillis:
		return appendTime(dst, time.UnixMilli(n), "2006-01-02T15:04:05.000"), nil
	case avroLocalTimestampMicros:
		return appendTime(dst, time.UnixMicro(n), "2006-01-02T15:04:05.000000"), nil
	case avroLocalTimestampNanos:
		return appendTime(dst, time.Unix(0, n), "2006-01-02T15:04:05.000000000"), nil
	case avroInt:
		if n != int64(int32(n)) {
			return dst, errNoNumber
		}
	}
	return strconv.AppendInt(dst, n, 10), nil
}

// appendTimeOfDay appends a time of day with the given number of digits after the second. Databases
// have times such as 24:00:00, and some have longer or negative ones. These are accepted, so that
// the record is not lost.
func appendTimeOfDay(dst []byte, n int64, digits int) []byte {
	dst = append(dst, '"')
	left := uint64(n)
	if n < 0 {
		dst, left = append(dst, '-'), -left
	}
	second := uint64(math.Pow10(digits))
	fraction, seconds := left%second, left/second
	return fmt.Appendf(dst, `%02d:%02d:%02d.%0*d"`, seconds/3600, seconds/60%60, seconds%60, digits, fraction)
}

func appendTime(dst []byte, t time.Time, layout string) []byte {
	return append(t.UTC().AppendFormat(append(dst, '"'), layout), '"')
}

const (
	// maxDecimal is the length, in bytes, up to which decimals are decoded quickly: some 600
	// digits. Beyond it, the time grows with the square of the length. So the budget is charged by
	// the square, too.
	maxDecimal = 256
	// maxScale is how far the decimal point may be from the last digit. A decimal beyond that is
	// decoded as bytes.
	maxScale = 3 * maxDecimal
)

// appendDecimal appends a whole number with scale digits after the decimal point. It is a string,
// so that apps lose no digits.
func appendDecimal(dst, unscaled []byte, scale int) []byte {
	var room [24]byte
	digits, negative := room[:0], len(unscaled) > 0 && unscaled[0]&0x80 != 0 // two's complement
	if len(unscaled) < 8 {
		n := int64(0)
		for _, b := range unscaled {
			n = n<<8 | int64(b)
		}
		if negative {
			n = 1<<(8*len(unscaled)) - n
		}
		digits = strconv.AppendInt(digits, n, 10)
	} else {
		var n big.Int
		n.SetBytes(unscaled)
		if negative {
			n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(len(unscaled))*8), &n)
		}
		digits = n.Append(digits, 10)
	}
	dst = append(dst, '"')
	if negative {
		dst = append(dst, '-')
	}
	if scale < 0 && string(digits) != "0" {
		digits = append(digits, strings.Repeat("0", -scale)...)
	}
	scale = max(0, scale)
	if short := scale + 1 - len(digits); short > 0 {
		digits = append([]byte(strings.Repeat("0", short)), digits...)
	}
	point := len(digits) - scale
	dst = append(dst, digits[:point]...)
	if scale > 0 {
		dst = append(append(dst, '.'), digits[point:]...)
	}
	return append(dst, '"')
}

// appendUUID appends 16 bytes in the usual form of a UUID.
func appendUUID(dst, b []byte) []byte {
	dst, _ = uuid.UUID(b).AppendText(append(dst, '"')) // AppendText never fails.
	return append(dst, '"')
}
