package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/presence"
)

func (n *Node) buildPresence() error {
	if n.cfg.Presence != "" {
		n.presence = presence.New(n.cfg.Presence, n.bridge, n.component("presence"))
	}
	n.metrics.watchPresence(n.presenceStats)
	return nil
}

func (n *Node) startPresence() error {
	if n.presence != nil {
		n.presence.Start()
	}
	return nil
}

func (n *Node) stopPresence(ctx context.Context) error {
	if n.presence != nil {
		n.presence.Close(ctx)
	}
	return nil
}

func (n *Node) presenceStats() presence.Stats {
	if n.presence == nil {
		return presence.Stats{}
	}
	return n.presence.Stats()
}

// arriving implements bridge.Config.Arriving. No record arrives before all parts are built.
func (n *Node) arriving(tp bridge.TopicPartition, records []bridge.Record, positions []bridge.Position) {
	if n.traces != nil {
		n.traces.Arriving(tp, records, positions)
	}
	if n.presence != nil {
		n.presence.Arriving(tp, records)
	}
}

func (m *metrics) watchPresence(stats func() presence.Stats) {
	m.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidewire_presence_keys",
			Help: "Keys that this node's connections hold.",
		}, func() float64 { return float64(stats().Held) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidewire_presence_pending_keys",
			Help: "Keys of this node whose newest value or deletion is not in Kafka yet.",
		}, func() float64 { return float64(stats().Pending) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tidewire_presence_repaired_total",
			Help: "Keys of this node that it wrote or deleted again, because the topic differed from its connections.",
		}, func() float64 { return float64(stats().Repaired) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tidewire_presence_expired_total",
			Help: "Keys of dead or unreachable nodes that this node has deleted.",
		}, func() float64 { return float64(stats().Expired) }),
	)
}
