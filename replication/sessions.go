package replication

import (
	"context"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// Sessions gets the result of Config.Sessions from another node.
func (n *calls) Sessions(ctx context.Context, node bridge.NodeID, inquiry []byte) ([]byte, error) {
	c, err := n.peers.connected(ctx, node)
	if err != nil {
		return nil, err
	}
	r, err := peerpb.NewSessionsClient(c).Inquire(ctx, &peerpb.SessionsMessage{Json: inquiry})
	return r.GetJson(), err
}

type sessionsServer struct {
	peerpb.UnimplementedSessionsServer
	n *Node
}

func (n *Node) serveSessions(s *grpc.Server) {
	if n.cfg.Sessions != nil {
		peerpb.RegisterSessionsServer(s, &sessionsServer{n: n})
	}
}

func (s *sessionsServer) Inquire(ctx context.Context, m *peerpb.SessionsMessage) (*peerpb.SessionsMessage, error) {
	answer, err := s.n.cfg.Sessions(ctx, m.Json)
	return &peerpb.SessionsMessage{Json: answer}, err
}
