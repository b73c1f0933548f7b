package wire

import (
	"context"
	"fmt"
	"net"

	"github.com/segmentio/kafka-go/protocol"
)

// admit asks a new connection's broker for its cluster id, and lets Config.Admit decide. Each connection is checked,
// because a name in DNS or a load balancer may lead to another cluster at any time.
func (c *Client) admit(ctx context.Context, conn net.Conn, versions map[protocol.ApiKey]int16) (net.Conn, error) {
	asking := &Conn{conn: protocol.NewConn(conn, c.cfg.ClientID), versions: versions, clientID: c.cfg.ClientID}
	m, err := asking.Metadata(ctx, []string{})
	if err != nil && c.cfg.SASL == nil {
		err = AdviseLogin(err)
	}
	if err != nil {
		return nil, fmt.Errorf("ask for the cluster id: %w", err)
	}
	if err := c.cfg.Admit(ctx, m.ClusterID); err != nil {
		return nil, err
	}
	return &admittedConn{Conn: conn, clusterID: m.ClusterID, admit: c.cfg.Admit}, nil
}

// An admittedConn sends no more requests once its cluster is no longer admitted.
type admittedConn struct {
	net.Conn
	clusterID string
	admit     func(ctx context.Context, clusterID string) error
}

func (c *admittedConn) Write(b []byte) (int, error) {
	if err := c.admit(context.Background(), c.clusterID); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
