package warnings

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio"
)

// This file reports the operations against Kafka that keep failing.

// OfKafka returns a warning for each. It names the node, because tools merge the warnings of all nodes.
func (w *Watcher) OfKafka() (all []port.TopicWarning) {
	for _, o := range kafkaio.Operations(w.Client) {
		if o.Failure != "" {
			all = append(all, port.TopicWarning{Kind: port.ProblemOperation, Key: o.Operation, Message: fmt.Sprintf("%s %s", w.Config.NodeID, o.Failure)})
		}
	}
	return all
}

// kafkaFailingMetric has a series for every operation, also while it works.
type kafkaFailingMetric struct{ client *kafkaio.Client }

var kafkaFailingDesc = prometheus.NewDesc("tidewire_kafka_failing", "1 if this operation against Kafka has been failing for 15 seconds or more.", []string{"operation"}, nil)

func (kafkaFailingMetric) Describe(ch chan<- *prometheus.Desc) { ch <- kafkaFailingDesc }

func (m kafkaFailingMetric) Collect(ch chan<- prometheus.Metric) {
	for _, o := range kafkaio.Operations(m.client) {
		failing := 0.0
		if o.Failure != "" {
			failing = 1
		}
		ch <- prometheus.MustNewConstMetric(kafkaFailingDesc, prometheus.GaugeValue, failing, o.Operation)
	}
}
