package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/election"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// connectTimeout is how long a call waits for a connection to a peer that is alive.
const connectTimeout = 2 * time.Second

// peerClients keeps a connection open to each other node, from the start.
type peerClients struct {
	kind   kind // of their connections
	dialer dialer
	alive  func(bridge.NodeID) bool

	mu    sync.RWMutex
	conns map[bridge.NodeID]*grpc.ClientConn
}

func newPeerClients(k kind, d dialer, alive func(bridge.NodeID) bool) *peerClients {
	return &peerClients{kind: k, dialer: d, alive: alive, conns: map[bridge.NodeID]*grpc.ClientConn{}}
}

// add starts to connect to a node. Each attempt uses the route's current address.
func (cs *peerClients) add(id bridge.NodeID, way *route) error {
	c, err := grpc.NewClient("passthrough:///"+string(id),
		// The dialer has authenticated and encrypted the connection (peertls).
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			p, err := way.preface(cs.kind, 0, id)
			if err != nil {
				return nil, err
			}
			c, err := cs.dialer.dial(ctx, id, way.addr(), p)
			if cs.kind != kindEdge {
				return c, err // the node's watcher reports failures to the route
			}
			if err == nil {
				c, err = answered(ctx, c)
			}
			if err != nil {
				way.failed(err)
			}
			return c, err
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxCall), grpc.MaxCallSendMsgSize(maxCall)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			// The delay is short because nothing ends it early when the node is back.
			// ClientConn.ResetConnectBackoff would, but it reads a map without a lock, which can
			// crash the process (grpc-go, pull request 9155).
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: dialTimeout,
		}),
		grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithIdleTimeout(0),
		grpc.WithDisableServiceConfig(),
		grpc.WithNoProxy(),
	)
	if err != nil {
		return fmt.Errorf("client for node %s: %w", id, err)
	}
	cs.mu.Lock()
	cs.conns[id] = c
	cs.mu.Unlock()
	return nil
}

// answered returns the connection when the gRPC server has sent its first byte, which it does at
// once. If another node has this address now, that node closes the connection, because the preface
// does not name it.
func answered(ctx context.Context, c net.Conn) (net.Conn, error) {
	t, _ := ctx.Deadline()
	_ = c.SetReadDeadline(t)
	first := make([]byte, 1)
	if _, err := c.Read(first); err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("the node does not answer, or another one has its address: %w", err)
	}
	_ = c.SetReadDeadline(time.Time{})
	return &peekedConn{Conn: c, first: first}, nil
}

// remove closes the connection to a node, and ends the calls that wait for its answer.
func (cs *peerClients) remove(id bridge.NodeID) {
	cs.mu.Lock()
	c := cs.conns[id]
	delete(cs.conns, id)
	cs.mu.Unlock()
	if c != nil {
		_ = c.Close()
	}
}

func (cs *peerClients) conn(id bridge.NodeID) *grpc.ClientConn {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return cs.conns[id]
}

// peerIsBack starts to connect, unless an attempt is in progress.
func (cs *peerClients) peerIsBack(id bridge.NodeID) {
	if c := cs.conn(id); c != nil {
		c.Connect()
	}
}

func (cs *peerClients) close() error {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	var errs []error
	for _, c := range cs.conns {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// errNotSent: there is no connection to the node, so the call was not sent. The error wraps
// bridge.ErrNotCoordinator, which also says that nothing was done and that the caller must look up
// the coordinator again.
func errNotSent(id bridge.NodeID, why error) error {
	return fmt.Errorf("%w: no connection to node %s: %w", bridge.ErrNotCoordinator, id, why)
}

// client returns a connected client of a node.
func (cs *peerClients) client(ctx context.Context, id bridge.NodeID) (peerpb.PeerClient, error) {
	c, err := cs.connected(ctx, id)
	if err != nil {
		return nil, err
	}
	return peerpb.NewPeerClient(c), nil
}

// connected returns the connection to a node as soon as it is ready.
func (cs *peerClients) connected(ctx context.Context, id bridge.NodeID) (*grpc.ClientConn, error) {
	c := cs.conn(id)
	if c == nil {
		return nil, errNotSent(id, errors.New("not a node of this cluster, or this node itself"))
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	for {
		s := c.GetState()
		if s == connectivity.Ready {
			return c, nil
		}
		if s == connectivity.Shutdown || !cs.alive(id) {
			return nil, errNotSent(id, fmt.Errorf("connection is %s", s))
		}
		c.Connect()
		if !c.WaitForStateChange(ctx, s) {
			return nil, errNotSent(id, ctx.Err())
		}
	}
}

// inTransit returns the error of a call that was sent but got no usable answer: it may have had an
// effect.
func inTransit(id bridge.NodeID, err error) error {
	return &bridge.UnavailableError{RetryAfter: defaultRetry, Err: fmt.Errorf("call node %s: %w", id, err)}
}

// calls are the calls to other nodes that a node makes for its clients.
type calls struct{ peers *peerClients }

// Publish forwards a publish to the node that coordinates its partition. bridge.ErrNotCoordinator
// means that nothing was written, and *bridge.UnavailableError that the record may have been.
// Publish returns within ctx's deadline, or callTimeout if there is none.
func (n *calls) Publish(ctx context.Context, node bridge.NodeID, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	c, err := n.peers.client(ctx, node)
	if err != nil {
		return bridge.PublishResult{}, err
	}
	m := &peerpb.PublishRequest{
		Topic: tp.Topic, Partition: tp.Partition, RequestTopic: req.Topic, Key: req.Key, Value: req.Value,
		User: req.User, Mid: req.Mid, Ack: uint32(req.Ack), OverShare: req.OverShare,
	}
	for _, h := range req.Headers {
		m.Headers = append(m.Headers, &peerpb.Header{Key: h.Key, Value: h.Value})
	}
	r, err := c.Publish(ctx, m)
	if err != nil {
		return bridge.PublishResult{}, inTransit(node, err)
	}
	if r.Failure != nil {
		return bridge.PublishResult{}, fromFailure(r.Failure)
	}
	return bridge.PublishResult{
		Partition: r.Partition, Offset: bridge.Offset(r.Offset), Pos: position(r.Epoch, r.Seqno), Duplicate: r.Duplicate,
	}, nil
}

// Head asks the coordinator for the head of a partition. Its errors are as for Publish.
func (n *calls) Head(ctx context.Context, node bridge.NodeID, tp bridge.TopicPartition) (bridge.Position, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	c, err := n.peers.client(ctx, node)
	if err != nil {
		return bridge.Position{}, err
	}
	r, err := c.Head(ctx, &peerpb.HeadRequest{Topic: tp.Topic, Partition: tp.Partition})
	if err != nil {
		return bridge.Position{}, inTransit(node, err)
	}
	if r.Failure != nil {
		return bridge.Position{}, fromFailure(r.Failure)
	}
	return position(r.Epoch, r.Seqno), nil
}

// Status asks a node for its status. It may be this node.
func (n *Node) Status(ctx context.Context, node bridge.NodeID) (bridge.NodeStatus, error) {
	if node == n.cfg.NodeID {
		return n.cfg.Service.Status(ctx)
	}
	err := n.incompatibility(node)
	if err != nil {
		return bridge.NodeStatus{}, err
	}
	return n.calls.Status(ctx, node)
}

// Status asks another node for its status.
func (n *calls) Status(ctx context.Context, node bridge.NodeID) (bridge.NodeStatus, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	var st bridge.NodeStatus
	c, err := n.peers.client(ctx, node)
	if err != nil {
		return st, err
	}
	r, err := c.Status(ctx, &peerpb.StatusRequest{})
	if err != nil {
		return st, inTransit(node, err)
	}
	if r.Failure != nil {
		return st, fromFailure(r.Failure)
	}
	if err := json.Unmarshal(r.Json, &st); err != nil {
		return st, inTransit(node, err)
	}
	return st, nil
}

// Cached implements bridge.Peers. Only edge nodes copy caches.
func (n *Node) Cached(context.Context, bridge.TopicPartition, bridge.Position, func(bridge.CachedRun) error) error {
	return bridge.ErrNotCached
}

// groups asks a node for its state in each group.
func (cs *peerClients) groups(ctx context.Context, id bridge.NodeID) (election.View, error) {
	c, err := cs.client(ctx, id)
	if err != nil {
		return election.View{}, err
	}
	r, err := c.Groups(ctx, &peerpb.GroupsRequest{})
	if err != nil {
		return election.View{}, inTransit(id, err)
	}
	if len(r.Groups) > maxGroups {
		return election.View{}, fmt.Errorf("node %s reports %d groups", id, len(r.Groups))
	}
	v := election.View{At: time.Now(), Draining: r.Draining, Groups: make([]election.Standing, len(r.Groups))}
	for _, id := range r.Alive {
		v.Alive = append(v.Alive, bridge.NodeID(id))
	}
	for i, g := range r.Groups {
		if int(g.Group) != i {
			return election.View{}, fmt.Errorf("node %s reports its groups in the wrong order: group %d as number %d", id, g.Group, i)
		}
		v.Groups[i] = election.Standing{
			GroupStatus: bridge.GroupStatus{Group: bridge.GroupID(g.Group), Leader: bridge.NodeID(g.Leader), Term: bridge.Term(g.Term), Applied: g.Applied, Last: g.Last},
			LastTerm:    g.LastTerm, Quiet: time.Duration(g.QuietMs) * time.Millisecond, NotCandidate: g.Barred, Recovering: g.Recovering,
			Fitness: fromEligibility[g.Fitness],
		}
	}
	return v, nil
}
