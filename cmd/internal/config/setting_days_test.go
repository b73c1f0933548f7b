package config

import (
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
