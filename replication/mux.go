package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/internal/rows"
	"github.com/tidewire/tidewire/replication/peertls"
)

// prefaceTimeout is how long a new connection may take to authenticate and to send its preface.
const prefaceTimeout = 5 * time.Second

// mux shares one listener among the Raft groups, gRPC and liveness. The preface of each connection
// says where it belongs. A connection that fails to authenticate (protect.go), or has no valid
// preface, is closed and counted.
type mux struct {
	ln         net.Listener
	self       bridge.NodeID
	protection protection
	conns      *connSet
	log        zerolog.Logger

	raft     []*stream // by group
	grpc     *inbox
	edges    *inbox
	liveness func(context.Context, net.Conn) // serves and closes one connection
	copies   bridge.StateService             // may be nil

	ctx         context.Context // ends with close
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	handshaking *handshaking
	strangers   atomic.Int64
	refusals    refusals
}

func newMux(ln net.Listener, self bridge.NodeID, p protection, conns *connSet, groups int, liveness func(context.Context, net.Conn), log zerolog.Logger) *mux {
	ctx, cancel := context.WithCancel(context.Background())
	m := &mux{ln: ln, self: self, protection: p, conns: conns, log: log, liveness: liveness, ctx: ctx, cancel: cancel,
		handshaking: newHandshaking(), grpc: newInbox(ln.Addr()), edges: newInbox(ln.Addr()), raft: make([]*stream, groups)}
	return m
}

// start starts to accept connections. raft must be filled in.
func (m *mux) start() {
	m.wg.Go(m.accept)
}

func (m *mux) accept() {
	for {
		c, err := m.ln.Accept()
		if err != nil {
			if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			// Most likely there are no free file descriptors, which is temporary.
			m.log.Warn().Err(err).Msg("cannot accept connections to the cluster port, trying again")
			if mono.Sleep(m.ctx, 50*time.Millisecond) != nil {
				return
			}
			continue
		}
		tc, err := m.conns.add(c)
		if err != nil {
			return
		}
		if oldest := m.handshaking.add(tc); oldest != nil {
			_ = oldest.Close() // counted by its goroutine
		}
		m.wg.Go(func() { m.route(tc) })
	}
}

// route authenticates the connection, reads its preface and hands it on. It serves liveness,
// entries and rows itself.
func (m *mux) route(raw net.Conn) {
	_ = raw.SetDeadline(time.Now().Add(prefaceTimeout))
	c, edge, err := m.protection.accept(raw)
	if err != nil {
		m.handshaking.remove(raw)
		m.refuse(raw, err)
		return
	}
	p, err := readPreface(c)
	m.handshaking.remove(raw)
	if err != nil {
		m.refuse(c, err)
		return
	}
	if edge != (p.kind == kindEdge || p.kind == kindRows) {
		m.refuse(c, fmt.Errorf("%w: kind %d is not allowed with this secret", errPreface, p.kind))
		return
	}
	if p.to != "" && p.to != m.self {
		m.refuse(c, fmt.Errorf("the connection is for node %q, but this is node %q", p.to, m.self))
		return
	}
	_ = c.SetDeadline(time.Time{})
	switch p.kind {
	case kindRaft, kindAppends:
		switch limited := newLimitConn(c, maxRaftMessage); {
		case int(p.group) >= len(m.raft):
			m.refuse(c, errPreface)
		case p.kind == kindRaft:
			m.raft[p.group].in.put(limited)
		default:
			m.raft[p.group].serveAppends(m.ctx, limited)
		}
	case kindGRPC:
		m.grpc.put(c)
	case kindLiveness:
		m.liveness(m.ctx, c)
	case kindEdge:
		m.edges.put(c)
	case kindRows:
		rows.Serve(m.ctx, c, m.copies)
	}
}

func (m *mux) refuse(c net.Conn, err error) {
	total := m.strangers.Add(1)
	_ = c.Close()
	if m.ctx.Err() != nil {
		return
	}
	// A connection that just ends may be a load balancer's health check, or a peer that gave up. Other refusals are
	// logged as warnings, once a minute for each network: a node is misconfigured, or somebody has
	// no business here.
	l := m.log.Debug()
	ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(*os.SyscallError))
	if ours := errors.Is(err, errOtherVersion) || errors.Is(err, peertls.ErrNotAuthenticated) && !ended; ours && m.refusals.mayWarn(networkOf(c), time.Now()) {
		l = m.log.Warn()
	}
	l.Err(err).Stringer("remote", c.RemoteAddr()).Int64("refused_so_far", total).Msg("connection to the cluster port refused")
}

// close stops accepting, and closes all connections with the connSet.
func (m *mux) close() {
	m.cancel()
	_ = m.ln.Close()
	_ = m.grpc.Close()
	_ = m.edges.Close()
	m.conns.close()
	m.wg.Wait()
}
