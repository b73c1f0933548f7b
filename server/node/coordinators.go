package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// logCoordinators logs which node coordinates which groups, when that is stable. So there is one
// line after the elections of a start, a failover or a hand-over, however many there were.
func (n *Node) logCoordinators(ctx context.Context) {
	var seen, logged string
	for mono.Sleep(ctx, time.Second) == nil {
		now := coordinators(n.replication.Groups())
		if now != "" && now == seen && now != logged {
			n.log.Info().Str("coordinators", now).Msg("every group has a coordinator")
			logged = now
		}
		seen = now
	}
}

// coordinators returns which groups each node leads, as "n1: 0 3, n2: 1 2", or nothing while a
// group has no leader.
func coordinators(groups []bridge.GroupStatus) string {
	led := map[bridge.NodeID][]string{}
	for _, g := range groups {
		if g.Leader == "" {
			return ""
		}
		led[g.Leader] = append(led[g.Leader], fmt.Sprint(g.Group))
	}
	var out []string
	for node, ids := range led {
		out = append(out, string(node)+": "+strings.Join(ids, " "))
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}
