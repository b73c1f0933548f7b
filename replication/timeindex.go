package replication

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// timeIndexTimeout is how long a failover waits for the time index of one voter.
const timeIndexTimeout = 2 * time.Second

// TimeIndexes implements bridge.Peers.
func (n *Node) TimeIndexes(ctx context.Context, tp port.TopicPartition) [][]byte {
	return n.timeIndexesOf(ctx, n.reachable(), tp)
}

// TimeIndexes implements bridge.Peers.
func (e *Edge) TimeIndexes(ctx context.Context, tp port.TopicPartition) [][]byte {
	return e.timeIndexesOf(ctx, slices.DeleteFunc(e.MemberIDs(), func(id port.NodeID) bool { return !e.alive(id) }), tp)
}

func (n *calls) timeIndexesOf(ctx context.Context, voters []port.NodeID, tp port.TopicPartition) (indexes [][]byte) {
	for _, node := range voters {
		index, err := n.timeIndexOf(ctx, node, tp)
		if err == nil && len(index) > 0 {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

func (n *calls) timeIndexOf(ctx context.Context, node port.NodeID, tp port.TopicPartition) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeIndexTimeout)
	defer cancel()
	c, err := n.peers.connected(ctx, node)
	if err != nil {
		return nil, err
	}
	reply, err := peerpb.NewTimeIndexesClient(c).Get(ctx, &peerpb.TimeIndexRequest{Topic: tp.Topic, Partition: tp.Partition})
	return reply.GetIndex(), err
}

type timeIndexesServer struct {
	peerpb.UnimplementedTimeIndexesServer
	get func(port.TopicPartition) []byte
}

func (n *Node) serveTimeIndexes(s *grpc.Server) {
	if n.cfg.TimeIndex != nil {
		peerpb.RegisterTimeIndexesServer(s, &timeIndexesServer{get: n.cfg.TimeIndex})
	}
}

func (s *timeIndexesServer) Get(_ context.Context, r *peerpb.TimeIndexRequest) (*peerpb.TimeIndexReply, error) {
	return &peerpb.TimeIndexReply{Index: s.get(port.TopicPartition{Topic: r.Topic, Partition: r.Partition})}, nil
}
