package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/internal/fetchqueue"
)

var (
	brokerWidth = prometheus.NewDesc("tidewire_broker_queue_width",
		"How many fetches of older records this node sends to a broker at a time.", []string{"broker"}, nil)
	brokerAge = prometheus.NewDesc("tidewire_broker_queue_age_seconds",
		"How long the fetches at the front of a broker's queue have waited; 0 if none waits.", []string{"broker"}, nil)
	brokerRefusals = prometheus.NewDesc("tidewire_broker_queue_refusals_total",
		"Searches for last or before that were refused while they waited in a broker's queue.", []string{"broker"}, nil)
)

// fetchQueueMetrics reports the queue of each broker from which the node has read older records.
type fetchQueueMetrics struct{ queues *fetchqueue.Scheduler }

func (m fetchQueueMetrics) Describe(descs chan<- *prometheus.Desc) {
	descs <- brokerWidth
	descs <- brokerAge
	descs <- brokerRefusals
}

func (m fetchQueueMetrics) Collect(metrics chan<- prometheus.Metric) {
	for _, b := range m.queues.Brokers() {
		metrics <- prometheus.MustNewConstMetric(brokerWidth, prometheus.GaugeValue, float64(b.Width), b.Addr)
		metrics <- prometheus.MustNewConstMetric(brokerAge, prometheus.GaugeValue, b.Age.Seconds(), b.Addr)
		metrics <- prometheus.MustNewConstMetric(brokerRefusals, prometheus.CounterValue, float64(b.Refusals), b.Addr)
	}
}
