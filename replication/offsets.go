package replication

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// This file carries the call EndOffsets of port.StatePeers between nodes.

type offsetsServer struct {
	peerpb.UnimplementedOffsetsServer
	service port.StateService
}

func (n *Node) serveOffsets(s *grpc.Server) {
	if n.cfg.State != nil {
		peerpb.RegisterOffsetsServer(s, &offsetsServer{service: n.cfg.State})
	}
}

func (s *offsetsServer) Ends(_ context.Context, r *peerpb.EndsRequest) (*peerpb.EndsReply, error) {
	ends, err := s.service.EndOffsets(r.Topic)
	if err != nil {
		return nil, toStateStatus(err)
	}
	reply := &peerpb.EndsReply{AgeMs: ends.Age.Milliseconds()}
	for _, offset := range ends.Offsets {
		reply.Offsets = append(reply.Offsets, int64(offset))
	}
	return reply, nil
}

// EndOffsets implements port.StatePeers.
func (n *calls) EndOffsets(ctx context.Context, node port.NodeID, topic string) (port.EndOffsets, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	c, err := n.peers.connected(ctx, node)
	if err != nil {
		return port.EndOffsets{}, err
	}
	reply, err := peerpb.NewOffsetsClient(c).Ends(ctx, &peerpb.EndsRequest{Topic: topic})
	if err != nil {
		return port.EndOffsets{}, fromStateStatus(err)
	}
	ends := port.EndOffsets{Age: time.Duration(reply.AgeMs) * time.Millisecond}
	for _, offset := range reply.Offsets {
		ends.Offsets = append(ends.Offsets, port.Offset(offset))
	}
	return ends, nil
}
