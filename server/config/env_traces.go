package config

import (
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/server/traces"
)

// parseTraces reads whether to send traces. OpenTelemetry's library reads the other variables
// itself. Many programs may share these variables, so a value that Tidewire cannot use does not
// prevent the start.
func (e *env) parseTraces(c *Config) {
	if strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") || os.Getenv("OTEL_TRACES_EXPORTER") == "none" {
		return
	}
	var odd problems // with these the library would send traces elsewhere, or nowhere

	for _, signal := range []string{"", "TRACES_"} {
		// The variables with TRACES_ are only for traces, and take precedence.
		name := "OTEL_EXPORTER_OTLP_" + signal + "ENDPOINT"
		if v := os.Getenv(name); v != "" {
			c.Traces = true
			if u, err := url.Parse(v); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
				odd.add(name, v, "want an address such as http://collector:4318")
			}
		}
		name = "OTEL_EXPORTER_OTLP_" + signal + "PROTOCOL"
		if v := os.Getenv(name); v != "" && !slices.Contains(traces.Protocols, v) {
			odd.add(name, v, "want %s", strings.Join(traces.Protocols, " or "))
		}
	}
	if c.Traces && len(odd) > 0 {
		c.Traces = false
		c.Log.Warn().Err(odd.err()).Msg("traces are off: the settings are not valid")
	}
}
