package kafkaio

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Two installations may use the same group id by mistake, for example staging and production on one
// Kafka. Both still deliver, because assignments do not decide which node reads. But the group's
// leader knows only the coordinators of its own cluster. So nodes of the other cluster never get
// their partitions, and each cluster overwrites the other's commits. A node that misses partitions
// therefore checks for members of another cluster.

// warnOfStrangers logs, once, which members of the group belong to another installation.
func (g *Group) warnOfStrangers() {
	if g.cfg.Members == nil || g.strangersLogged {
		return
	}
	ctx, cancel := context.WithTimeout(g.ctx, groupTimeout)
	defer cancel()
	res, err := wire.AdminOver(g.commits.ask).DescribeGroups(ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{g.cfg.GroupID}})
	if err != nil || len(res.Groups) != 1 || res.Groups[0].Error != nil {
		return // try again the next time
	}
	strangers := g.strangers(res.Groups[0].Members, g.cfg.Members())
	if len(strangers) == 0 {
		return
	}
	g.strangersLogged = true
	g.cfg.Log.Warn().Str("consumer_group", g.cfg.GroupID).Strs("strangers", strangers).
		Msg("another installation uses this consumer group too, and each overwrites the offsets of the other: " +
			"give each a TIDEWIRE_KAFKA_GROUP_ID of its own")
}

// strangers returns the members of the group that are not nodes of this cluster, with their
// addresses.
func (g *Group) strangers(members []kafka.DescribeGroupsResponseMember, ours []bridge.NodeID) (out []string) {
	for _, m := range members {
		var d memberData
		data := m.MemberMetadata.UserData
		if len(data) > maxMemberData || json.Unmarshal(data, &d) != nil || d.Node == "" {
			continue // during a rebalance Kafka does not return the members' data
		}
		// A member with this node's name may be this node from before a restart, until its session
		// times out. After that it belongs to another installation.
		namesake := d.Node == g.cfg.Node && d.Started != g.started && time.Since(g.startedAt) > 2*g.sessionTimeout()
		if namesake || !slices.Contains(ours, d.Node) {
			out = append(out, fmt.Sprintf("%s at %s", d.Node, strings.TrimPrefix(m.ClientHost, "/")))
		}
	}
	slices.Sort(out)
	return out
}
