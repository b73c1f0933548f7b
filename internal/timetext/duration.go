// Package timetext parses the durations and times that people write: in settings, flags, the admin API and since.
// Nothing else parses them, so a form that works in one place works in all.
package timetext

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"time"
)

var (
	errDuration = errors.New("write a duration such as 90s, 1h30m or 7d")
	errTooLong  = errors.New("a duration can have at most 292 years")
)

const day = 24 * time.Hour

// withDays matches a sign, a number of days, and what follows it.
var withDays = regexp.MustCompile(`^([+-]?)([0-9]+\.?[0-9]*|\.[0-9]+)d([0-9.].*[hms])?$`)

// ParseDuration parses all that time.ParseDuration does, and also days of 24 hours before the other units, as in 7d or
// 1d12h. The result may be zero or negative.
func ParseDuration(text string) (time.Duration, error) {
	parts := withDays.FindStringSubmatch(text)
	if parts == nil {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, errDuration
		}
		return d, nil
	}
	rest, err := time.ParseDuration("0s" + parts[3])
	if err != nil {
		return 0, errDuration
	}
	days, _ := strconv.ParseFloat(parts[2], 64) // The pattern has checked the form, and an overflow gives infinity.
	nanoseconds := math.Round(days * float64(day))
	if nanoseconds >= float64(math.MaxInt64-rest) {
		return 0, errTooLong
	}
	d := time.Duration(nanoseconds) + rest
	if parts[1] == "-" {
		d = -d
	}
	return d, nil
}
