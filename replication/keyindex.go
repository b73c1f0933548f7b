package replication

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// KeyOffsets implements bridge.Peers. A voter has its own index, and asks nobody.
func (n *Node) KeyOffsets(context.Context, port.OffsetQuery) (port.KeyOffsets, error) {
	return port.KeyOffsets{}, errors.ErrUnsupported
}

// KeyOffsets implements bridge.Peers.
func (e *Edge) KeyOffsets(ctx context.Context, q port.OffsetQuery) (port.KeyOffsets, error) {
	c, err := e.peers.connected(ctx, e.Source())
	if err != nil {
		return port.KeyOffsets{}, err
	}
	reply, err := peerpb.NewKeyIndexClient(c).Find(ctx, &peerpb.OffsetQuery{
		Topic: q.TP.Topic, Partition: q.TP.Partition, Identity: q.Identity, Key: q.Key, IsPrefix: q.IsPrefix, From: int64(q.From), To: int64(q.To),
		Newest: int32(q.Newest),
	})
	return port.KeyOffsets{
		Coverage: port.Coverage(reply.GetCoverage()), Offsets: convertOffsets[port.Offset](reply.GetOffsets()), To: port.Offset(reply.GetTo()),
		From: port.Offset(reply.GetFrom()), IsBackfilling: reply.GetIsBackfilling(),
	}, err
}

type keyIndexServer struct {
	peerpb.UnimplementedKeyIndexServer
	find func(context.Context, port.OffsetQuery) (port.KeyOffsets, error)
}

func (n *Node) serveKeyIndex(s *grpc.Server) {
	if n.cfg.KeyOffsets != nil {
		peerpb.RegisterKeyIndexServer(s, &keyIndexServer{find: n.cfg.KeyOffsets})
	}
}

func (s *keyIndexServer) Find(ctx context.Context, r *peerpb.OffsetQuery) (*peerpb.KeyOffsets, error) {
	found, err := s.find(ctx, port.OffsetQuery{
		TP: port.TopicPartition{Topic: r.Topic, Partition: r.Partition}, Identity: r.Identity,
		Key: r.Key, IsPrefix: r.IsPrefix, From: port.Offset(r.From), To: port.Offset(r.To), Newest: int(r.Newest),
	})
	return &peerpb.KeyOffsets{
		Coverage: uint32(found.Coverage), Offsets: convertOffsets[int64](found.Offsets),
		From: int64(found.From), To: int64(found.To), IsBackfilling: found.IsBackfilling,
	}, err
}

func convertOffsets[To, From ~int64](offsets []From) []To {
	out := make([]To, len(offsets))
	for i, o := range offsets {
		out[i] = To(o)
	}
	return out
}
