package replication

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// Seek calls Config.Seek on another voter, and returns its error.
func (n *Node) Seek(ctx context.Context, node bridge.NodeID, group bridge.GroupID, topic string, to time.Time) error {
	c, err := n.peers.connected(ctx, node)
	if err != nil {
		return err
	}
	request := &peerpb.SeekRequest{Group: uint32(group), Topic: topic}
	if !to.IsZero() {
		request.Time = new(to.UnixMilli())
	}
	reply, err := peerpb.NewSeeksClient(c).Seek(ctx, request)
	switch {
	case err != nil:
		return inTransit(node, err)
	case reply.NotLeader:
		return remoteError{bridge.ErrNotCoordinator, reply.Error}
	case reply.Error != "":
		return errors.New(reply.Error)
	}
	return nil
}

type seeksServer struct {
	peerpb.UnimplementedSeeksServer
	n *Node
}

// serveSeeks is only for the server of the voters, because an edge must not be able to skip records.
func (n *Node) serveSeeks(s *grpc.Server) {
	if n.cfg.Seek != nil {
		peerpb.RegisterSeeksServer(s, &seeksServer{n: n})
	}
}

func (s *seeksServer) Seek(ctx context.Context, m *peerpb.SeekRequest) (*peerpb.SeekReply, error) {
	var to time.Time
	if m.Time != nil {
		to = time.UnixMilli(*m.Time)
	}
	err := s.n.cfg.Seek(ctx, bridge.GroupID(m.Group), m.Topic, to)
	if err == nil {
		return &peerpb.SeekReply{}, nil
	}
	return &peerpb.SeekReply{Error: validUTF8(err.Error()), NotLeader: errors.Is(err, bridge.ErrNotCoordinator)}, nil
}
