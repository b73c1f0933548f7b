package node

import (
	"context"

	"github.com/tidewire/tidewire/internal/refusals"
)

func (n *Node) watchRefusals(ctx context.Context) {
	load := func() refusals.Load {
		s := n.edge.Stats()
		return refusals.Load{Connections: int(s.AppConnections), Subscriptions: int(s.Apps.Subscriptions)}
	}
	n.refusals.Run(ctx, n.cfg.NodeID, load, n.log)
}
