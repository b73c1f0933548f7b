package replication

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// This file carries the calls of port.StatePeers between nodes.

// gRPC's own pool has no size between 32 KiB and 1 MiB, and clears a whole buffer for each use.
func init() {
	pool, _ := mem.NewBinaryTieredBufferPool(8, 12, 14, 15, 16, 17, 18, 19, 20) // fails only beyond 2^63
	experimental.SetDefaultBufferPool(pool)
}

// stateServer is the gRPC side of Config.State.
type stateServer struct {
	peerpb.UnimplementedCurrentStateServer
	service bridge.StateService
}

func (n *Node) serveState(s *grpc.Server) {
	if n.cfg.State != nil {
		peerpb.RegisterCurrentStateServer(s, &stateServer{service: n.cfg.State})
	}
	n.serveOffsets(s)
}

func toStateStatus(err error) error {
	if errors.Is(err, bridge.ErrNoCopy) {
		return status.Error(codes.NotFound, validUTF8(err.Error()))
	}
	return err
}

func fromStateStatus(err error) error {
	if status.Code(err) == codes.NotFound {
		return remoteError{bridge.ErrNoCopy, status.Convert(err).Message()}
	}
	return err
}

func (s *stateServer) Index(r *peerpb.IndexRequest, out grpc.ServerStreamingServer[peerpb.IndexChunk]) error {
	return toStateStatus(s.service.Index(out.Context(), r.Topic, r.Settings, func(chunk []byte) error {
		return out.Send(&peerpb.IndexChunk{Data: chunk})
	}))
}

func (s *stateServer) CompareSettings(_ context.Context, r *peerpb.SettingsRequest) (*peerpb.SettingsReply, error) {
	c := s.service.CompareSettings(bridge.StateSettings{Hashes: r.Settings, Changed: r.LastChanges, Untold: r.Untold})
	return &peerpb.SettingsReply{Changed: c.Differ, LastChanges: c.Changed, WithState: c.WithState, Undecided: c.Undecided}, nil
}

// CompareSettings implements port.StatePeers.
func (n *calls) CompareSettings(ctx context.Context, node bridge.NodeID, own bridge.StateSettings) (bridge.ComparedSettings, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	c, err := n.peers.connected(ctx, node)
	if err != nil {
		return bridge.ComparedSettings{}, err
	}
	reply, err := peerpb.NewCurrentStateClient(c).CompareSettings(ctx, &peerpb.SettingsRequest{Settings: own.Hashes, LastChanges: own.Changed, Untold: own.Untold})
	return bridge.ComparedSettings{
		Differ: reply.GetChanged(), Changed: reply.GetLastChanges(), WithState: reply.GetWithState(), Undecided: reply.GetUndecided(),
	}, err
}

// Index implements port.StatePeers. Only edge nodes copy the state.
func (n *Node) Index(context.Context, string, uint64, func([]byte) error) error {
	return bridge.ErrNoCopy
}

// Rows implements port.StatePeers. Only edge nodes copy the state.
func (n *Node) Rows(context.Context, string, []bridge.RowsWanted, int) ([]bridge.RowsFound, error) {
	return nil, bridge.ErrNoCopy
}
