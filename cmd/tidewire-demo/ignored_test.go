package main

import (
	"io"
	"strings"
	"testing"
)

func TestIgnoredSettingsAreNamed(t *testing.T) {
	vars := map[string]string{"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_KAFKA_BROKERS": "kafka:9092"}
	for want, cfg := range map[string]options{
		"-page-port TIDEWIRE_AUTH":          {},
		"-kafka-port -origin TIDEWIRE_AUTH": {admin: []string{"n1:8081"}, brokers: []string{"kafka:9092"}},
	} {
		var names []string
		for _, warning := range ignoredSettings(cfg, []string{"kafka-port", "origin", "page-port", "rate"}, func(name string) string { return vars[name] }) {
			names = append(names, strings.Fields(warning)[0])
		}
		if strings.Join(names, " ") != want {
			t.Errorf("got %v, want %s", names, want)
		}
	}
}

func TestEmptyHostIsRefused(t *testing.T) {
	var out strings.Builder
	// The wrong rate keeps the demo from listening if the host were accepted.
	code := run(t.Context(), []string{"-host", "", "-rate", "0"}, "", io.Discard, &out)
	if code != 2 || !strings.Contains(out.String(), "-host is empty") {
		t.Errorf("exit code %d: %s", code, &out)
	}
}
