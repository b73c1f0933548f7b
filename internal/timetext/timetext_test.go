package timetext

import (
	"testing"
	"time"
)

func TestDays(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, ".5d": 12 * time.Hour, "0d": 0,
		"-1d12h": -36 * time.Hour, "+1d": day, "1d1ms": day + time.Millisecond, "106751d": 106751 * day,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%s is %v, want %v; the error is %v", text, got, want, err)
		}
	}
	for _, text := range []string{"", "7", "d", "7D", "7 d", "7days", "1d2", "1d-1h", "1d1d", "1h1d", "1e3d", "106752d", "106751d24h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

// Releases up to 0.7.0 gave flags and settings to the standard library.
func FuzzDurationsKeepTheirMeaning(f *testing.F) {
	for _, text := range []string{"0", "-1s", "+5m", ".5h", "1.h", "1µs", "3m1h", "2562047h", "7d", "106751d23h47m16s"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseDuration(text)
		if want, oldErr := time.ParseDuration(text); oldErr == nil && (err != nil || got != want) {
			t.Errorf("%q is %v, and was %v; the error is %v", text, got, want, err)
		}
		if got < 0 && text[0] != '-' {
			t.Errorf("%q overflows to %v", text, got)
		}
	})
}

func TestSinceTakesAnyNumberOfDays(t *testing.T) {
	if got, err := Parse("99999999999d"); err != nil || got != (Value{Ago: maxAgo}) {
		t.Errorf("got %+v; the error is %v", got, err)
	}
}

func TestParseInstant(t *testing.T) {
	const refused = ""
	now := time.Date(2026, 3, 8, 9, 30, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"7d":                          "2026-03-01T09:30:00Z",
		"+2h":                         "2026-03-08T07:30:00Z",
		"2026-03-01T09:30:00.5+01:00": "2026-03-01T09:30:00.5+01:00",
		"2026-03-01 09:30:00Z":        "2026-03-01T09:30:00Z",
		"1970-01-01T00:00:00Z":        "1970-01-01T00:00:00Z",
		"1772357400000":               "2026-03-01T09:30:00Z",

		"": refused, "0": refused, "0.0": refused, "0s": refused, "-2h": refused, "4711": refused, "30000d": refused, "9999999d": refused,
		"0001-01-01T00:00:00Z": refused, "2026-03-01T09:30:00": refused, "1500000000": refused, "99999999999": refused,
	} {
		got := refused
		if at, ok := ParseInstant(text, now); ok {
			got = at.Format(time.RFC3339Nano)
		}
		if got != want {
			t.Errorf("%q is %q, want %q", text, got, want)
		}
	}
}
