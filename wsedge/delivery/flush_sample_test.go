package delivery

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// Kafka marks a missing timestamp with -1. One such record would add decades to the mean age.
func TestRecordWithoutTimestampHasNoAge(t *testing.T) {
	for timestamp, want := range map[int64]int{-1: 0, 1_700_000_000_000: 1} {
		got := 0
		f := &flusher{sh: &shard{svc: &Service{}}}
		f.sh.svc.Latency = prometheus.ObserverFunc(func(float64) { got++ })
		for range sampleEvery {
			f.sample(&cursor{live: true}, timestamp)
		}
		if got != want {
			t.Errorf("timestamp %d: %d samples, want %d", timestamp, got, want)
		}
	}
}
