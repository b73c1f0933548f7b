package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/internal/refusals"
)

// edgeMetrics is the Registerer of the server for clients. It also takes that server's reports of refusals.
type edgeMetrics struct {
	prometheus.Registerer
	tracker *refusals.Tracker
}

var _ refusals.Source = edgeMetrics{}

// Refusals is the optional method for which wsedge.New looks.
func (m edgeMetrics) Refusals() *refusals.Tracker { return m.tracker }

func (n *Node) watchRefusals(ctx context.Context) {
	load := func() refusals.Load {
		s := n.edge.Stats()
		return refusals.Load{Connections: int(s.Connections), Subscriptions: int(s.Subscriptions)}
	}
	n.refusals.Run(ctx, n.cfg.NodeID, load, n.log)
}
