package config

import (
	"testing"
)

func TestTracesOfTheEnvironment(t *testing.T) {
	const endpoint, protocol = "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_PROTOCOL"
	type set = map[string]string
	for _, tc := range []struct {
		set set
		on  bool
	}{
		{nil, false},
		{set{endpoint: "http://collector:4318", protocol: "grpc"}, true},
		{set{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "https://collector/v1/traces"}, true},
		{set{endpoint: "http://collector:4318", "OTEL_SDK_DISABLED": "true"}, false},
		{set{endpoint: "http://collector:4318", "OTEL_TRACES_EXPORTER": "none"}, false},
		{set{endpoint: "collector:4317"}, false}, // meant for other programs
		{set{endpoint: "http://collector", protocol: "http/json"}, false},
		{set{protocol: "http/json"}, false},
	} {
		t.Run("", func(t *testing.T) {
			setEnv(t, tc.set)
			if c, err := FromEnv(); err != nil || c.Traces != tc.on {
				t.Errorf("%v: %v, %v", tc.set, c.Traces, err)
			}
		})
	}
}
