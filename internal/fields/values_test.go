package fields

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"
)

func TestOrderOfTimes(t *testing.T) {
	// Each entry has equal times, and is later than the one before it.
	order := []string{
		"-838:59:59", "-00:00:01.5", "-00:00:01.25", "00:00 01:00+01", "09:30 09:30:00.000000 09:30:00Z", "24:00", "838:59:59",
		"-infinity -5877611-06-22Z -290308-12-21T19:59:27.6Z -292275055-05-16T23:00:00Z", "-4712-01-01", "0000-12-31",
		"2026-03-05 2026-03-05Z 2026-03-05T01:00+01", "10000-01-01 +10000-01-01T00:00:00Z", "5874897-12-31",
		"infinity -5877611-06-21 +294247-01-10T04:00:25.2Z +5877611-06-21Z",
	}
	ranks := map[string]int{}
	for rank, equal := range order {
		for text := range strings.FieldsSeq(equal) {
			ranks[text] = rank
		}
	}
	for a := range ranks {
		for b := range ranks {
			first, ok := ParseTime([]byte(a))
			second, _ := ParseTime([]byte(b))
			if !ok || first.Compare(second) != cmp.Compare(ranks[a], ranks[b]) {
				t.Errorf("%s (read: %v) and %s compare as %d", a, ok, b, first.Compare(second))
			}
		}
	}
	for _, text := range []string{"9:30:00", "09:60", "09:30x", "12345", "26-03-05", "infinity!", "1234567890-01-01", "-----"} {
		if _, ok := ParseTime([]byte(text)); ok {
			t.Errorf("%s counts as a time", text)
		}
	}
}

// wrapped has Extended JSON, and what it stands for. Empty: it stays as it is.
var wrapped = map[string]string{
	`{"$oid": "65f0"}`:                                                    `"65f0"`,
	`{ "$numberLong": "9007199254740993"}`:                                `9007199254740993`,
	`{"$numberDecimal": "1.50"}`:                                          `"1.50"`,
	`{"$numberDouble": "-Infinity"}`:                                      `"-Infinity"`,
	`{"$date": 1500}`:                                                     `"1970-01-01T00:00:01.500Z"`,
	`{"$date": "1970-01-01T00:00:01.5Z"}`:                                 `"1970-01-01T00:00:01.500Z"`,
	`{"$date": {"$numberLong": "-1"}}`:                                    `"1969-12-31T23:59:59.999Z"`,
	`{"$binary": "/w==","$type": "00"}`:                                   `"ff"`,
	`{"$binary": {"base64": "AAECAwQFBgcICQoLDA0ODw==","subType": "04"}}`: `"00010203-0405-0607-0809-0a0b0c0d0e0f"`,
	`{"$oid": "65f0","more": 1}`:                                          "",
	`{"$numberLong": "1,\"admin\":true"}`:                                 "",
	`{"$date": {}}`:                                                       "",
}

func TestUnwrap(t *testing.T) {
	for value, want := range wrapped {
		if got := Unwrap([]byte(value)); string(got) != cmp.Or(want, value) {
			t.Errorf("%s gives %s, want %s", value, got, want)
		}
	}
}

func FuzzValues(f *testing.F) {
	for value := range wrapped {
		f.Add([]byte(value))
	}
	f.Add([]byte(`" [\"` + Placeholder + `\"]"`))
	f.Fuzz(func(t *testing.T, text []byte) {
		value := JSON(text)
		if value == nil {
			return
		}
		if !json.Valid(Unwrap(value)) || !json.Valid(Open(value)) {
			t.Errorf("%s gives %s and %s", value, Unwrap(value), Open(value))
		}
		if Unavailable(Open(value)) && len(value) < len(Placeholder) {
			t.Errorf("%s counts as the placeholder", value)
		}
	})
}
