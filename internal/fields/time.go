package fields

import (
	"bytes"
	"cmp"
	"math"
	"time"
)

// A Time is a moment, or a time of day, that was written as in ISO 8601. Equal times are ==.
type Time struct {
	seconds int64 // since 1970, or since midnight
	nanos   int32
	ofDay   bool
}

// OfDay reports whether t is a time of day. That is neither before nor after any moment.
func (t Time) OfDay() bool { return t.ofDay }

// Compare returns -1, 0 or 1 if t is before, at or after u. So that all times can be sorted, times of day
// come before moments.
func (t Time) Compare(u Time) int {
	switch {
	case t.ofDay == u.ofDay:
		return cmp.Or(cmp.Compare(t.seconds, u.seconds), cmp.Compare(t.nanos, u.nanos))
	case t.ofDay:
		return -1
	}
	return 1
}

// Infinite returns 1 for PostgreSQL's infinity, -1 for -infinity, and 0 for other texts. Debezium writes
// them as dates far away, which differ by its release, by the column's type and time zone, and between snapshots and
// changes. Some have overflowed into the past.
func Infinite(text []byte) int {
	date, _, _ := bytes.Cut(bytes.TrimPrefix(text, []byte("+")), []byte("T"))
	switch string(bytes.TrimSuffix(date, []byte("Z"))) {
	case "-5877611-06-21", "-1701532-04-05", "-1701532-04-06", "294247-01-10", "292278994-08-16", "292278994-08-17",
		"5877611-06-21":
		return 1
	case "-5877611-06-22", "-1711471-07-22", "-1711471-07-23", "-290308-12-21", "292269055-12-02", "292269055-12-03",
		"-292275055-05-16", "-292275055-05-17":
		return -1
	}
	switch string(text) {
	case "infinity":
		return 1
	case "-infinity":
		return -1
	}
	return 0
}

// ParseTime reads 2026-03-01, 2026-03-01T09:30, 2026-03-01T09:30:15.25+01:00, 09:30, infinity or
// -infinity. A space may stand for the T, as databases write it, and a year may have a sign and more
// digits. A time without a zone is in UTC, and a date is its first moment.
//
// It is tried on the texts of all records, so unlike time.Parse it does not allocate when it fails.
func ParseTime(text []byte) (t Time, ok bool) {
	const longest = len("+123456789-03-01T09:30:15.123456789012+01:00")
	if len(text) < len("09:30") || len(text) > longest {
		return t, false
	}
	r := timeReader{rest: text}
	sign := r.sign()
	digits := r.digits()
	if digits > 4 || string(r.rest) == "infinity" {
		if direction := Infinite(text); direction != 0 {
			return Time{seconds: int64(direction) * math.MaxInt64}, true
		}
	}
	switch {
	case digits == 2 || digits == 3:
		t = r.timeOfDay(sign)
	case digits >= 4 && digits <= 9:
		t = r.moment(sign)
	default:
		return t, false
	}
	return t, !r.bad && len(r.rest) == 0
}

// timeOfDay reads what follows the sign. MySQL's times may be negative, and have up to 838 hours.
func (r *timeReader) timeOfDay(sign int) Time {
	seconds, nanos := r.clock(r.number(r.digits(), 999))
	seconds = sign*seconds - r.zone()
	if sign < 0 && nanos > 0 {
		seconds--
		nanos = 1e9 - nanos
	}
	return Time{seconds: int64(seconds), nanos: nanos, ofDay: true}
}

// moment reads what follows the sign of the year.
func (r *timeReader) moment(sign int) Time {
	year := sign * r.number(r.digits(), math.MaxInt32)
	r.expect('-')
	month := r.number(2, 12)
	r.expect('-')
	day := r.number(2, 31)
	date := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	r.bad = r.bad || month == 0 || date.Day() != day
	if !r.skip('T') && !r.skip('t') && !r.skip(' ') {
		r.skip('Z') // Debezium's time.precision.mode=isostring writes it after a date
		return Time{seconds: date.Unix()}
	}
	seconds, nanos := r.clock(r.number(2, 23))
	return Time{seconds: date.Unix() + int64(seconds-r.zone()), nanos: nanos}
}

type timeReader struct {
	rest []byte
	bad  bool
}

func (r *timeReader) skip(c byte) bool {
	if len(r.rest) == 0 || r.rest[0] != c {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

func (r *timeReader) expect(c byte) { r.bad = !r.skip(c) || r.bad }

func (r *timeReader) sign() int {
	if r.skip('-') {
		return -1
	}
	r.skip('+')
	return 1
}

// digits returns how many digits come next.
func (r *timeReader) digits() (n int) {
	for n < len(r.rest) && isDigit(r.rest[n]) {
		n++
	}
	return n
}

func (r *timeReader) hasDigit() bool { return len(r.rest) > 0 && isDigit(r.rest[0]) }

func (r *timeReader) number(digits, most int) (n int) {
	for ; digits > 0 && r.hasDigit(); digits-- {
		n, r.rest = n*10+int(r.rest[0]-'0'), r.rest[1:]
	}
	r.bad = r.bad || digits > 0 || n > most
	return n
}

// clock reads what follows the hours of a time of day.
func (r *timeReader) clock(hours int) (seconds int, nanos int32) {
	r.expect(':')
	seconds = 3600*hours + 60*r.number(2, 59)
	if !r.skip(':') {
		return seconds, 0
	}
	if seconds += r.number(2, 59); r.skip('.') {
		r.bad = r.bad || !r.hasDigit()
		for worth := int32(1e8); r.hasDigit(); worth /= 10 {
			nanos += worth * int32(r.number(1, 9))
		}
	}
	return seconds, nanos
}

// zone reads Z, +01:00, +0100, +01 or nothing, and returns the seconds east of UTC.
func (r *timeReader) zone() int {
	sign := 1
	switch {
	case r.skip('Z'), r.skip('z'):
		return 0
	case r.skip('-'):
		sign = -1
	case !r.skip('+'):
		return 0
	}
	seconds := 3600 * r.number(2, 23)
	if r.skip(':') || r.hasDigit() {
		seconds += 60 * r.number(2, 59)
	}
	return sign * seconds
}
