// Package since parses the time from which a client wants records. Nodes and tidectl share it.
package since

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ErrForm says which forms Parse accepts.
var ErrForm = errors.New("write a duration such as 90s, 1h or 7d, unix milliseconds such as 1769846400000, a time with its zone such as 2026-01-31T08:00:00Z, or 0 for the earliest record")

// A Value is either a time or a duration before now.
type Value struct {
	At  time.Time // It is zero for a duration.
	Ago time.Duration
	// InSeconds means that At was a number that is only plausible as unix seconds.
	InSeconds bool
}

const (
	maxBytes = 64
	maxDays  = 36_500
	// Numbers in this range are the years 2001 to 5138 as seconds, and before 1974 as milliseconds.
	minSeconds, maxSeconds = 1e9, 1e11
)

var (
	number   = regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([eE]\+?[0-9]{1,2})?$`)
	duration = regexp.MustCompile(`^(?:([0-9]+(?:\.[0-9]+)?)d)?([0-9].*[hms])?$`)
)

// Parse parses unix milliseconds or seconds, a time of RFC 3339, or a duration. At is never before 1970.
func Parse(text string) (Value, error) {
	switch {
	case text == "" || len(text) > maxBytes:
		return Value{}, ErrForm
	case number.MatchString(text):
		return parseNumber(text)
	case duration.MatchString(text):
		return parseDuration(text)
	}
	return parseTime(text)
}

func parseNumber(text string) (Value, error) {
	n, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || n > 0 && n < minSeconds: // This is probably a duration without its unit, or an offset.
		return Value{}, ErrForm
	case n > 0 && n < maxSeconds:
		return Value{At: time.UnixMilli(int64(n * 1000)), InSeconds: true}, nil
	}
	return Value{At: time.UnixMilli(int64(min(n, 1<<53)))}, nil
}

func parseDuration(text string) (Value, error) {
	const day = 24 * time.Hour
	parts := duration.FindStringSubmatch(text)
	days, _ := strconv.ParseFloat("0"+parts[1], 64) // The pattern has checked it.
	rest, err := time.ParseDuration("0s" + parts[2])
	if err != nil {
		return Value{}, ErrForm
	}
	return Value{Ago: time.Duration(min(days, maxDays)*float64(day)) + min(rest, maxDays*day)}, nil
}

func parseTime(text string) (Value, error) {
	// Python and SQL put a space after the date. Any other space was the + of a zone, not escaped in a URL.
	if strings.IndexByte(text, ' ') == len(time.DateOnly) {
		text = strings.Replace(text, " ", "T", 1)
	}
	at, err := time.Parse(time.RFC3339, strings.ToUpper(strings.Replace(text, " ", "+", 1)))
	if err != nil {
		return Value{}, ErrForm
	}
	if at.Before(time.UnixMilli(0)) {
		at = time.UnixMilli(0)
	}
	return Value{At: at}, nil
}
