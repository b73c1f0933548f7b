package config

import (
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestDurationsMayHaveDays(t *testing.T) {
	const refused = 0
	for text, want := range map[string]time.Duration{
		"7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "90s": 90 * time.Second,
		"7": refused, "-7d": refused, "9999999d": refused, "1797701160000": refused, "2026-01-31T08:00:00Z": refused,
	} {
		setEnv(t, map[string]string{"TIDEWIRE_MAX_SINCE": text})
		cfg, err := FromEnv()
		if (err != nil) != (want == refused) || err == nil && cfg.Limits.Since != want {
			t.Errorf("%s: want %v; the error is %v", text, want, err)
		}
	}
}

// The test finds the settings by the durations in their tags, so it covers a new one too.
func TestEverySettingWithADurationTakesDays(t *testing.T) {
	duration := regexp.MustCompile(`\b[0-9]+(ms|s|m|h)\b`)
	found := 0
	for field := range reflect.TypeFor[env]().Fields() {
		name, tag := field.Tag.Get("envconfig"), field.Tag
		// The highest value of a range is valid, and so is the example of a setting that also takes words.
		examples := duration.FindAllString(tag.Get("default")+" "+tag.Get("range"), -1)
		if tag.Get("words") != "" {
			examples = duration.FindAllString(tag.Get("desc"), -1)
		}
		if len(examples) == 0 {
			continue
		}
		found++
		usual := examples[len(examples)-1]
		d, err := time.ParseDuration(usual)
		if err != nil {
			t.Fatal(err)
		}
		inDays := strconv.FormatFloat(d.Hours()/24, 'f', -1, 64) + "d"
		want, got := durationsWith(t, name, usual), durationsWith(t, name, inDays)
		if !slices.Contains(want, d) || !slices.Equal(got, want) {
			t.Errorf("%s: the configuration has %v with %s, and %v with %s", name, want, usual, got, inDays)
		}
	}
	if found < 12 {
		t.Errorf("found only %d settings with a duration", found)
	}
}

// durationsWith returns all durations of the configuration in which a variable has a value.
func durationsWith(t *testing.T, name, value string) []time.Duration {
	t.Helper()
	setEnv(t, map[string]string{
		name:                       value,
		"TIDEWIRE_AUTH":            "jwt",
		"TIDEWIRE_AUTH_JWT_SECRET": strings.Repeat("0123456789abcdef", 4),
		"TIDEWIRE_AUTH_WEBHOOK":    "http://127.0.0.1:1/",
	})
	cfg, err := FromEnv()
	if err != nil {
		t.Fatalf("%s=%s: %v", name, value, err)
	}
	return durationsIn(reflect.ValueOf(cfg))
}

func durationsIn(v reflect.Value) (all []time.Duration) {
	switch {
	case v.Type() == reflect.TypeFor[time.Duration]():
		return []time.Duration{time.Duration(v.Int())}
	case v.Kind() == reflect.Pointer && !v.IsNil():
		return durationsIn(v.Elem())
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			all = append(all, durationsIn(v.Field(i))...)
		}
	}
	return all
}
