package node

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/explain"
)

// cluster is a node's part in the cluster: a replication.Node for a voter, a replication.Edge for
// an edge node.
type cluster interface {
	bridge.Replicator
	bridge.Peers
	Run(ctx context.Context) error
	Close(ctx context.Context) error
	CaughtUp() (ok bool, lacks []string)
	UpToDate(bridge.GroupID) bool
	Isolated() string
	Groups() []bridge.GroupStatus
	MemberIDs() []bridge.NodeID
	Protection() string
	Setup(ctx context.Context, node bridge.NodeID, known []byte) ([]byte, error)
	Sessions(ctx context.Context, node bridge.NodeID, inquiry []byte) ([]byte, error)
}

// join opens the node's part in the cluster. An edge node only reads from Kafka for its own
// clients, writes no publishes there, and does not join the consumer group.
func (n *Node) join() error {
	if n.cfg.Edge {
		edge, err := replication.OpenEdge(replication.EdgeConfig{
			NodeID: n.cfg.NodeID, Version: Version(), Voters: n.cfg.Peers, Security: n.edgeSecurity,
			Groups: n.cfg.Groups, Machine: n.bridge, Log: n.log, Dial: n.cfg.Network.Dial,
		})
		if err != nil {
			return err
		}
		n.replication = edge
		return nil
	}
	voter, err := replication.Open(replication.Config{
		NodeID: n.cfg.NodeID, Version: Version(), Listener: n.cluster, Advertise: n.cfg.ClusterAdvertise, Peers: n.cfg.Peers,
		Security: n.security, Insecure: n.cfg.ClusterInsecure, Closed: n.cfg.IsClusterPortClosed(), Edges: n.edgeSecurity,
		Groups: n.cfg.Groups, Dir: n.cfg.DataDir, Log: n.log, Machine: n.bridge, Service: n.traces.Service((*peerService)(n)), Fit: n.reach.Fit,
		State: n.bridge.StateService(), Dial: n.cfg.Network.Dial,
		Setup: n.survey.Setup, Coverage: n.survey.Coverage, Seek: n.bridge.LocalSeek, TimeIndex: n.bridge.TimeIndex, KeyOffsets: n.bridge.LocalKeyOffsets,
		WriteBehind: n.cfg.WriteBehind, SnapshotEntries: n.cfg.SnapshotEntries, KeepEntries: n.cfg.KeepEntries, RecoveryEntry: bridge.RecoveryEntry(),
		Sessions: func(ctx context.Context, inquiry []byte) ([]byte, error) { return explain.Answer(ctx, n.edge, inquiry) },
	})
	if err != nil {
		return err
	}
	n.replication, n.voter = voter, voter
	n.metrics.watchReplication(voter)
	n.group, err = kafkaio.NewGroup(kafkaio.GroupConfig{
		Client: n.client, GroupID: n.cfg.KafkaGroupID, Node: n.cfg.NodeID,
		Coordinator: n.bridge.Coordinator, Offsets: n.bridge.Commits, Members: voter.MemberIDs, Log: n.component("group"),
	})
	if err != nil {
		return err // the configuration is made here, so this is a mistake in this package
	}
	n.groupTopics.set = n.group.SetTopics
	n.bridge.SetCommitted(n.group)
	return nil
}

// adminReplication reads the fields that join sets at each call, because the admin port starts before join.
type adminReplication Node

func (r *adminReplication) IsUp() bool               { return (*Node)(r).isUp() }
func (r *adminReplication) Cluster() admin.Cluster   { return r.replication }
func (r *adminReplication) Voter() *replication.Node { return r.voter }
