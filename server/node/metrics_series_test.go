package node

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// The series of a topic are remembered, but not beyond its deletion.
func TestTopicThatComesBackHasNewSeries(t *testing.T) {
	m, records := newMetrics("n1"), make([]bridge.Record, 3)
	m.Ingested("orders", records)
	m.topicGone("orders")
	m.Ingested("orders", records[:2])
	families, err := m.registry.Gather()
	for _, f := range families {
		if f.GetName() == "tidewire_ingest_records_total" && f.GetMetric()[0].GetCounter().GetValue() == 2 {
			return
		}
	}
	t.Errorf("the two records of the new topic are not counted (%v)", err)
}
