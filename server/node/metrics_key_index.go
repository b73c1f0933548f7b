package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
)

// watchKeyIndex adds the metrics of a voter's index of keys.
func (m *metrics) watchKeyIndex(b *bridge.Bridge) {
	m.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_key_index_bytes",
			Help: "Bytes of the index of keys on this voter's disk."},
			func() float64 { return float64(b.KeyIndexStatus().Bytes) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_key_index_reach_seconds",
			Help: "Age of the oldest record that the index of keys covers, by its timestamp; 0 while it covers none."},
			func() float64 {
				if oldest := b.KeyIndexStatus().Oldest; oldest > 0 {
					return max(0, time.Since(time.UnixMilli(oldest)).Seconds())
				}
				return 0
			}),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_key_index_backfills",
			Help: "Ranges of partitions that wait to be added to the index of keys, or are being read for it."},
			func() float64 { return float64(b.KeyIndexStatus().Waiting) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_key_index_backfill_bytes_total",
			Help: "Bytes that were read from Kafka to add older records to the index of keys."},
			func() float64 { return float64(b.KeyIndexStatus().Backfilled) }))
}
