package timetext

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var errTime = errors.New("write a duration such as 90s, 1h or 7d, unix milliseconds such as 1769846400000, a time with its zone such as 2026-01-31T08:00:00Z, or 0 for the earliest record")

// A Value is either a time or a duration before now.
type Value struct {
	At  time.Time // It is zero for a duration.
	Ago time.Duration
	// InSeconds means that At was a number that is only plausible as unix seconds.
	InSeconds bool
	// before1970 means that At stands for an earlier time, which no record has.
	before1970 bool
}

const (
	maxBytes = 64
	maxAgo   = 36_500 * day
	// Numbers in this range are the years 2001 to 5138 as seconds, and before 1974 as milliseconds.
	minSeconds, maxSeconds = 1e9, 1e11
)

var number = regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([eE]\+?[0-9]{1,2})?$`)

// Parse parses unix milliseconds or seconds, a time of RFC 3339, or a duration without a sign. At is never before 1970,
// and Ago is at most 100 years.
func Parse(text string) (Value, error) {
	switch {
	case text == "" || len(text) > maxBytes || text[0] == '-' || text[0] == '+':
		return Value{}, errTime
	case number.MatchString(text):
		return parseNumber(text)
	}
	ago, err := ParseDuration(text)
	switch {
	case err == nil:
		return Value{Ago: min(ago, maxAgo)}, nil
	case errors.Is(err, errTooLong):
		return Value{Ago: maxAgo}, nil
	}
	return parseTime(text)
}

// ParseInstant returns the time that text names, in a form of Parse. It is for commands that change what all clients
// get, so it refuses what a script's unset variable would give: 0, 0s, and a time before 1970. It also refuses unix
// seconds, because such a number may be meant as an offset.
func ParseInstant(text string, now time.Time) (at time.Time, ok bool) {
	age, err := ParseDuration(text)
	if err == nil {
		at = now.Add(-age).UTC()
		return at, age > 0 && !at.Before(time.UnixMilli(0))
	}
	value, err := Parse(text)
	if err != nil || value.At.IsZero() || value.before1970 || value.InSeconds {
		return time.Time{}, false
	}
	if number.MatchString(text) {
		return value.At.UTC(), value.At.UnixMilli() > 0
	}
	return value.At, true
}

func parseNumber(text string) (Value, error) {
	n, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || n > 0 && n < minSeconds: // This is probably a duration without its unit, or an offset.
		return Value{}, errTime
	case n > 0 && n < maxSeconds:
		return Value{At: time.UnixMilli(int64(n * 1000)), InSeconds: true}, nil
	}
	return Value{At: time.UnixMilli(int64(min(n, 1<<53)))}, nil
}

func parseTime(text string) (Value, error) {
	// Python and SQL put a space after the date. Any other space was the + of a zone, not escaped in a URL.
	if strings.IndexByte(text, ' ') == len(time.DateOnly) {
		text = strings.Replace(text, " ", "T", 1)
	}
	at, err := time.Parse(time.RFC3339, strings.ToUpper(strings.Replace(text, " ", "+", 1)))
	if err != nil {
		return Value{}, errTime
	}
	if at.Before(time.UnixMilli(0)) {
		return Value{At: time.UnixMilli(0), before1970: true}, nil
	}
	return Value{At: at}, nil
}
