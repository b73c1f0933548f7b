package replication

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/election"
)

// A node whose settings lack a topic must not lead the groups of that topic's partitions while another
// node can (election.Contenders). It says that it is ineligible for them: it then hands them over, is given
// none, and is the last choice in an election.

func (n *Node) coverage(id bridge.NodeID, g bridge.GroupID) election.Coverage {
	if n.cfg.Coverage == nil {
		return election.Coverage{}
	}
	return n.cfg.Coverage(id, g)
}

// eligible is Config.Fit for a node that misses no more of the group than any other that could lead it.
func (n *Node) eligible(g bridge.GroupID) bool {
	own := n.coverage(n.cfg.NodeID, g)
	isOpen := int(g) < len(n.groups) // Open asks once before it opens the groups
	isOutdone := isOpen && own.Missed > 0 && n.contenders(g).Outdo(own)
	return n.cfg.Fit(g) && !isOutdone
}

// contenders returns the voters of a group that are there, want leaderships and reach Kafka. Any goroutine
// may call it, also within EligibilityTracker.Update.
func (n *Node) contenders(g bridge.GroupID) (all election.Contenders) {
	for _, p := range n.voters(g) {
		if n.contends(p.ID, g) {
			all = append(all, n.coverage(p.ID, g))
		}
	}
	return all
}

func (n *Node) contends(id bridge.NodeID, g bridge.GroupID) bool {
	if id == n.cfg.NodeID {
		return n.cfg.Fit == nil || n.cfg.Fit(g)
	}
	v, known := n.views.Get(id)
	return known && n.PeerAlive(id) && !v.Draining && !n.ineligible(id, g)
}

// servesEnough reports whether another node is configured for enough of a group's topics to become its
// leader, compared with the other voters.
func (n *Node) servesEnough(id bridge.NodeID, g bridge.GroupID) bool {
	c := n.coverage(id, g)
	isUsual := c.Missed == 0 // placement asks for each pair of groups, so this is worth a short cut
	return isUsual || !n.contenders(g).Outdo(c)
}
