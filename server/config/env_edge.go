package config

import (
	"github.com/tidewire/tidewire/replication/peertls"
)

// parseEdgeNode reads how voters and edge nodes authenticate to each other, and reports whether
// this node is an edge node. listed says that TIDEWIRE_CLUSTER_PEERS has this node's name.
func (e *env) parseEdgeNode(c *Config, p *problems, listed bool) bool {
	c.EdgeSecret = e.secret(e.EdgeSecret)
	if c.EdgeSecret.IsSet() {
		if err := peertls.CheckSecret(c.EdgeSecret); err != nil {
			p.add(e.EdgeSecret.name, mask, "%v", err)
		} else if c.EdgeSecret.Value() == e.secret(e.ClusterSecret).Value() {
			p.add(e.EdgeSecret.name, mask, "it must differ from TIDEWIRE_CLUSTER_SECRET: anyone who steals it from an edge could do everything")
		}
	}
	switch e.Role.value {
	case "voter":
		return false
	case "edge":
	default:
		p.refuse(e.Role, "want voter or edge")
		return false
	}
	c.Edge = true
	switch {
	case len(c.Peers) == 0:
		p.refuse(e.ClusterPeers, "required on an edge: some voters, such as n1=10.0.0.1:7070")
	case listed:
		p.refuse(e.ClusterPeers, "it names this node, %s (TIDEWIRE_NODE_ID): on an edge the list must only have voters", c.NodeID)
	}
	if !c.EdgeSecret.IsSet() {
		p.add(e.EdgeSecret.name, "", "required on an edge: the same as on the voters")
	}
	const lost = "an edge must not have it: anyone who takes over the edge could do everything"
	if e.secret(e.ClusterSecret).IsSet() {
		p.add(e.ClusterSecret.name, mask, lost)
	}
	if e.ClusterTLSKey.isSet() {
		p.refuse(e.ClusterTLSKey, lost)
	}
	return true
}
