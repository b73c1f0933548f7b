package replication

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
)

// dialer opens authenticated connections to other nodes, and sends the preface.
type dialer struct {
	conns      *connSet
	protection protection
}

// dial opens a connection to the node id at addr.
func (d dialer) dial(ctx context.Context, id bridge.NodeID, addr string, p preface) (net.Conn, error) {
	c, err := d.protection.dial(ctx, d.conns, id, addr)
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(p.encode()); err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("send preface: %w", err)
	}
	_ = c.SetDeadline(time.Time{})
	return c, nil
}

// stream is one group's raft.StreamLayer on the shared port.
type stream struct {
	group uint16
	route func(bridge.NodeID) *route // nil: nothing is known about the node
	self  addr                       // where others reach this node; Raft puts it into its messages
	in    *inbox
	out   dialer
	// serveAppends serves and closes a connection of kindAppends.
	serveAppends func(context.Context, net.Conn)
}

var _ raft.StreamLayer = (*stream)(nil)

func newStream(group uint16, self string, out dialer, route func(bridge.NodeID) *route) *stream {
	return &stream{group: group, route: route, self: addr(self), in: newInbox(addr(self)), out: out}
}

func (s *stream) Accept() (net.Conn, error) { return s.in.Accept() }
func (s *stream) Close() error              { return s.in.Close() }
func (s *stream) Addr() net.Addr            { return s.self }

func (s *stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.dial(kindRaft, address, timeout)
}

func (s *stream) dial(k kind, address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, dialTimeout))
	defer cancel()
	id, at := splitAddress(address)
	p := preface{kind: k, group: s.group, to: id}
	if r := s.route(id); r != nil {
		var err error
		if p, err = r.preface(k, s.group, id); err != nil {
			return nil, err
		}
	}
	return s.out.dial(ctx, id, at, p)
}

// dialTimeout limits dialling between nodes. They are close to each other, and a dead one must be
// noticed soon.
const dialTimeout = 2 * time.Second

// addr is the net.Addr of a node.
type addr string

func (a addr) Network() string { return "tcp" }
func (a addr) String() string  { return string(a) }
