package node

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A node that is not a member of the cluster must not join the consumer group. It coordinates
// nothing, and if Kafka chose it to assign the partitions, it would not know the coordinators.

// groupTopics sets what the consumer group reads: the exposed topics, or nothing.
type groupTopics struct {
	mu      sync.Mutex
	set     func(map[string]int32)
	exposed map[string]int32
	member  bool
}

// setTopics sets the exposed topics, with the number of partitions of each.
func (g *groupTopics) setTopics(topics map[string]int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.exposed = topics
	if g.member {
		g.set(topics)
	}
}

// setMember sets whether the node is a member of the cluster.
func (g *groupTopics) setMember(member bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.member == member {
		return
	}
	g.member = member
	if member {
		g.set(g.exposed)
	} else {
		g.set(nil)
	}
}

// membershipCheckEvery is the period of checking whether the node is a member.
const membershipCheckEvery = 100 * time.Millisecond

// watchMembership updates groupTopics until ctx ends.
func (n *Node) watchMembership(ctx context.Context) {
	for {
		n.groupTopics.setMember(n.voter.IsMember())
		if mono.Sleep(ctx, membershipCheckEvery) != nil {
			return
		}
	}
}
