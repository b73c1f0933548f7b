package rig

import (
	"strconv"
	"strings"
)

// Metrics has the metrics of a node by name and labels, as /metrics writes them:
// `name{label="value"}`.
type Metrics map[string]float64

// ParseMetrics parses the answer of /metrics.
func ParseMetrics(text []byte) Metrics {
	out := Metrics{}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		i := strings.LastIndexByte(line, ' ')
		if i < 0 || line[0] == '#' {
			continue
		}
		if v, err := strconv.ParseFloat(line[i+1:], 64); err == nil {
			out[line[:i]] = v
		}
	}
	return out
}
