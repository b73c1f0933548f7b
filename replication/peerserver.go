package replication

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// PeerService answers the calls of other nodes. Many goroutines call it at the same time, and ctx
// ends with the caller's deadline. The errors that bridge defines reach the caller unchanged
// (publish_types.go, ErrNotCoordinator, *RejectedError), and all others as *UnavailableError.
type PeerService interface {
	// Publish writes a record to a partition that this node coordinates. ErrNotCoordinator means
	// that nothing was written.
	Publish(ctx context.Context, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error)
	// Head returns the head of a partition that this node coordinates.
	Head(ctx context.Context, tp bridge.TopicPartition) (bridge.Position, error)
	// Revoke revokes tokens. This node must lead group 0. See bridge.Bridge.LocalRevoke.
	Revoke(ctx context.Context, r bridge.Revocation) error
	// Status returns this node's status.
	Status(ctx context.Context) (bridge.NodeStatus, error)
	// Cached returns what the node's cache has of a partition. See bridge.Bridge.LocalCached.
	Cached(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error
}

// callTimeout limits a call whose caller has set no deadline.
const callTimeout = 5 * time.Second

// Fixed windows, in bytes: to find a size itself, gRPC answers nearly every message with a ping.
const streamWindow, connWindow = 4 << 20, 16 << 20

// peerServer is the gRPC side of a PeerService.
type peerServer struct {
	peerpb.UnimplementedPeerServer
	n *Node
}

func newGRPCServer(n *Node) *grpc.Server {
	s := emptyServer()
	peerpb.RegisterPeerServer(s, &peerServer{n: n})
	peerpb.RegisterMembersServer(s, &membersServer{n: n})
	peerpb.RegisterRevocationsServer(s, &revocationsServer{n: n})
	n.serveState(s)
	n.serveSessions(s)
	n.serveSeeks(s)
	n.serveTimeIndexes(s)
	return s
}

func emptyServer(more ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append(more,
		grpc.MaxRecvMsgSize(maxCall), grpc.MaxSendMsgSize(maxCall),
		grpc.ConnectionTimeout(prefaceTimeout),
		grpc.MaxConcurrentStreams(4096), grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 20 * time.Second, Timeout: 5 * time.Second}),
	)...)
}

func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, callTimeout)
}

func (s *peerServer) Publish(ctx context.Context, m *peerpb.PublishRequest) (*peerpb.PublishReply, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	req := bridge.PublishRequest{
		Topic: m.RequestTopic, Key: m.Key, Value: m.Value, User: m.User, Mid: m.Mid, Ack: bridge.Ack(m.Ack), OverShare: m.OverShare,
	}
	for _, h := range m.Headers {
		req.Headers = append(req.Headers, bridge.Header{Key: h.GetKey(), Value: h.GetValue()})
	}
	r, err := s.n.cfg.Service.Publish(ctx, bridge.TopicPartition{Topic: m.Topic, Partition: m.Partition}, req)
	if err != nil {
		return &peerpb.PublishReply{Failure: toFailure(err)}, nil
	}
	return &peerpb.PublishReply{
		Partition: r.Partition, Offset: int64(r.Offset), Epoch: uint64(r.Pos.Epoch), Seqno: uint64(r.Pos.Seqno), Duplicate: r.Duplicate,
	}, nil
}

func (s *peerServer) Head(ctx context.Context, m *peerpb.HeadRequest) (*peerpb.HeadReply, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	p, err := s.n.cfg.Service.Head(ctx, bridge.TopicPartition{Topic: m.Topic, Partition: m.Partition})
	if err != nil {
		return &peerpb.HeadReply{Failure: toFailure(err)}, nil
	}
	return &peerpb.HeadReply{Epoch: uint64(p.Epoch), Seqno: uint64(p.Seqno)}, nil
}

func (s *peerServer) Status(ctx context.Context, _ *peerpb.StatusRequest) (*peerpb.StatusReply, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	st, err := s.n.cfg.Service.Status(ctx)
	if err != nil {
		return &peerpb.StatusReply{Failure: toFailure(err)}, nil
	}
	b, err := json.Marshal(st)
	if err != nil {
		return &peerpb.StatusReply{Failure: toFailure(err)}, nil
	}
	return &peerpb.StatusReply{Json: b}, nil
}

func (s *peerServer) Groups(_ context.Context, m *peerpb.GroupsRequest) (*peerpb.GroupsReply, error) {
	v := s.n.ownView()
	r := &peerpb.GroupsReply{Draining: v.Draining, Setup: s.n.setupIfChanged(m)}
	for _, id := range v.Alive {
		r.Alive = append(r.Alive, string(id))
	}
	for _, g := range v.Groups {
		r.Groups = append(r.Groups, &peerpb.Group{
			Group: uint32(g.Group), Leader: string(g.Leader), Term: uint64(g.Term), Last: g.Last, Applied: g.Applied,
			LastTerm: g.LastTerm, QuietMs: g.Quiet.Milliseconds(), Barred: g.NotCandidate, Recovering: g.Recovering,
			Fitness: toEligibility[g.Fitness],
		})
	}
	return r, nil
}

func position(epoch, seqno uint64) bridge.Position {
	return bridge.Position{Epoch: cache.Epoch(epoch), Seqno: cache.Seqno(seqno)}
}

func validUTF8(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
