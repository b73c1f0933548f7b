package replication

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/peertls"
)

// Each node keeps one connection to each other node, only to notice when it breaks. After the
// preface:
//
//	answer:  1 byte length, node id, 8 bytes incarnation (random, of the process), big-endian,
//	         1 byte: bit 0 says that the node has no data (firststart.go), bit 1 is set, others 0;
//	         then 2 bytes length, big-endian, and the greeting (version.go).
//	then:    the dialling side sends a byte every PingEvery; the other side sends each back
//
// When a process dies, its sockets are closed, so the others notice within a millisecond. A
// connection may also break for other reasons. So the peer only counts as dead if an immediate
// redial is refused or reaches another incarnation. A peer that does not answer (it was stopped
// with SIGSTOP, or a cable was pulled) counts as dead after Silence. There is no redial then,
// because it would take as long again to fail. Whether the peer also loses its leaderships depends
// on Raft's heartbeats and on what the other nodes hear (takeover.go).
const (
	// livenessIdle is when the answering side gives up a connection.
	livenessIdle = 30 * time.Second
	// redialEvery is the period of dialling a peer that is down or unreachable.
	redialEvery = 200 * time.Millisecond
	// handshakeTimeout is how long a peer may take to answer a redial. The kernel still accepts
	// connections for a process that is stopped, but nothing answers.
	handshakeTimeout = 500 * time.Millisecond
	// silenceSteps is the number of steps in which a silence is counted. If this process itself
	// stood still on a busy machine, that says nothing about the peer, whose bytes may have arrived
	// meanwhile. So such a pause counts as one step, however long it was.
	silenceSteps = 4
)

// answerLiveness serves one liveness connection until it breaks.
func (n *Node) answerLiveness(_ context.Context, c net.Conn) {
	defer func() { _ = c.Close() }()
	first := append([]byte{byte(len(n.cfg.NodeID))}, n.cfg.NodeID...)
	first = binary.BigEndian.AppendUint64(first, n.incarnation)
	flags := byte(helloGreeting)
	if n.isEmpty() {
		flags |= helloBlank
	}
	first = append(first, flags)
	own := n.greeting()
	greeting := own.encode()
	first = binary.BigEndian.AppendUint16(first, uint16(len(greeting)))
	first = append(first, greeting...)
	buf := make([]byte, 64)
	out := first
	for {
		_ = c.SetDeadline(time.Now().Add(livenessIdle))
		if _, err := c.Write(out); err != nil {
			return
		}
		k, err := c.Read(buf)
		// The peer may be the member that is too old. It then needs the new greeting to refuse this node in turn.
		if err != nil || own.OldestWire == oldestWire && n.rulesOutOldestWire() {
			return
		}
		out = buf[:k]
	}
}

// outage is how a peer was lost.
type outage int

const (
	outageDown        outage = iota // its process has ended
	outageUnreachable               // it does not answer
)

func (d outage) String() string {
	if d == outageUnreachable {
		return "unreachable"
	}
	return "down"
}

// watcher holds the connection to one peer.
type watcher struct {
	id           bridge.NodeID
	route        *route // the peer's addresses
	dialer       dialer
	cfg          Config
	log          zerolog.Logger
	greeted      func(hello)  // called when the peer has answered, with what it said
	connected    func()       // called when the peer is alive, for the first time or again
	disconnected func(outage) // called when the peer is lost; must return soon
	since        atomic.Int64 // when it became alive, by mono.Now; 0: it is not alive
	known        uint64       // the peer's last incarnation
	logged       string       // the last error that was logged about it

	authFailures int // how often in a row the authentication between the two nodes has failed
	authLog      limiter.LogThrottle
}

// alive returns for how long the peer has been alive, and whether it is.
func (w *watcher) alive() (time.Duration, bool) {
	since := w.since.Load()
	return time.Duration(mono.Now() - since), since != 0
}

func (w *watcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		c, who, err := w.connect(ctx)
		if ctx.Err() != nil {
			if err == nil {
				_ = c.Close()
			}
			return
		}
		_, was := w.alive()
		if err != nil {
			w.logFailure(err)
			if was {
				d := outageDown
				var ne net.Error
				timedOut := errors.As(err, &ne) && ne.Timeout() || errors.Is(err, context.DeadlineExceeded)
				hasNoRoute := errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
				if timedOut || hasNoRoute {
					d = outageUnreachable
				}
				w.lost(d, err)
			}
			_ = mono.Sleep(ctx, redialEvery)
			continue
		}
		w.authFailures = 0
		restarted := was && who.incarnation != w.known
		w.known = who.incarnation
		w.greeted(who) // before it counts as alive
		if restarted {
			w.log.Warn().Str("peer", string(w.id)).Msg("a node has restarted")
			w.disconnected(outageDown)
		}
		if !was || restarted {
			w.since.Store(mono.Now())
			w.log.Info().Str("peer", string(w.id)).Msg("connected to a node")
			w.connected()
		}
		if err := w.hold(ctx, c); errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil {
			w.lost(outageUnreachable, err)
		}
	}
}

// lost marks the peer as not alive.
func (w *watcher) lost(how outage, why error) {
	w.since.Store(0)
	w.log.Warn().Str("peer", string(w.id)).Stringer("how", how).Err(why).Msg("lost the connection to a node")
	w.disconnected(how)
}

// hello is what a node says about itself on a liveness connection.
type hello struct {
	incarnation uint64
	blank       bool
	greeting    greeting
}

const (
	helloBlank    = 1
	helloGreeting = 2
)

// errOtherNode: another node answers at the peer's address.
var errOtherNode = errors.New("another node answers")

// logFailure logs what an operator must fix. Incompatible builds, and an address that belongs to
// another node, are logged once. Failed authentication between the two nodes is logged once a
// minute. A peer that does not answer is not logged here, because lost has done it.
func (w *watcher) logFailure(err error) {
	if errors.Is(err, peertls.ErrNotAuthenticated) {
		// A single failure may come from a node that was just shutting down.
		if w.authFailures++; w.authFailures > 1 && w.authLog.Allow(refusalsEvery) {
			w.log.Error().Str("peer", string(w.id)).Err(err).Msg("cannot connect to a node")
		}
		return
	}
	w.authFailures = 0
	if !errors.Is(err, ErrIncompatible) && !errors.Is(err, errOtherNode) || err.Error() == w.logged {
		return
	}
	w.logged = err.Error()
	w.log.Error().Str("peer", string(w.id)).Err(err).Msg("cannot connect to a node")
}

// connect dials the peer. If it is not found, the next call tries its next address.
func (w *watcher) connect(ctx context.Context) (net.Conn, hello, error) {
	c, who, err := w.dial(ctx)
	if err != nil && !errors.Is(err, ErrIncompatible) && ctx.Err() == nil {
		w.route.failed(err)
	}
	return c, who, err
}

// dial dials the peer and reads who answers. Only a redial is in a hurry, since it decides whether
// the peer is lost. Otherwise a peer that accepts the connection gets as long as it gives this node:
// distant or busy nodes that began each handshake again would never finish one.
func (w *watcher) dial(running context.Context) (net.Conn, hello, error) {
	at, d := w.route.addr(), w.dialer
	soon, limit := d.protection.connectTimeout(handshakeTimeout), prefaceTimeout
	if _, redial := w.alive(); redial {
		limit = soon
	}
	ctx, cancel := context.WithTimeout(running, limit)
	defer cancel()
	keep := func() bool { return true }
	defer func() { keep() }()
	d.protection.connect = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, soon) // TCP itself is slow to notice a mended network
		defer cancel()
		c, err := w.dialer.protection.open(ctx, network, addr)
		if keep(); err == nil {
			keep = context.AfterFunc(running, func() { _ = c.Close() })
		}
		return c, err
	}
	c, err := d.dial(ctx, w.id, at, preface{kind: kindLiveness})
	if err != nil {
		return nil, hello{}, err
	}
	t, _ := ctx.Deadline()
	_ = c.SetDeadline(t)
	id, who, err := readHello(c)
	if err == nil && id != w.id {
		err = fmt.Errorf("%w: node %q at %s, the address of %q", errOtherNode, id, at, w.id)
	}
	if err == nil {
		err = newGreeting(w.cfg).checkCompatible(who.greeting)
		if err != nil {
			err = fmt.Errorf("node %q at %s: %w", id, at, err)
		}
		w.route.setGreeting(who.greeting, err)
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err != nil {
		_ = c.Close()
		return nil, hello{}, err
	}
	return c, who, nil
}

// readHello reads a node's first message on a liveness connection.
func readHello(r io.Reader) (id bridge.NodeID, h hello, err error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:1]); err != nil {
		return "", h, err
	}
	b := make([]byte, int(size[0])+9)
	if _, err := io.ReadFull(r, b); err != nil {
		return "", h, err
	}
	id, b = bridge.NodeID(b[:size[0]]), b[size[0]:]
	h = hello{incarnation: binary.BigEndian.Uint64(b), blank: b[8]&helloBlank != 0}
	if b[8]&helloGreeting == 0 {
		return "", h, fmt.Errorf("node %q does not say which versions it speaks", id)
	}
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return "", h, err
	}
	length := binary.BigEndian.Uint16(size[:])
	if length > maxGreeting {
		return "", h, fmt.Errorf("the greeting of node %q has %d bytes, at most %d are allowed", id, length, maxGreeting)
	}
	greeting := make([]byte, length)
	if _, err := io.ReadFull(r, greeting); err != nil {
		return "", h, err
	}
	if err := json.Unmarshal(greeting, &h.greeting); err != nil {
		return "", h, fmt.Errorf("the greeting of node %q: %w", id, err)
	}
	return id, h, nil
}

// hold pings the peer until the connection breaks or the peer does not answer. In the second case
// the error is os.ErrDeadlineExceeded.
func (w *watcher) hold(ctx context.Context, c net.Conn) error {
	over := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		t := time.NewTicker(w.cfg.PingEvery)
		defer t.Stop()
		for {
			_ = c.SetWriteDeadline(time.Now().Add(w.cfg.Silence))
			if _, err := c.Write([]byte{0}); err != nil {
				_ = c.Close()
				return
			}
			select {
			case <-t.C:
			case <-over:
				return
			case <-ctx.Done():
				_ = c.Close()
				return
			}
		}
	}()
	buf := make([]byte, 64)
	var err error
	for missed := 0; err == nil; {
		_ = c.SetReadDeadline(time.Now().Add(w.cfg.Silence / silenceSteps))
		switch _, err = c.Read(buf); {
		case err == nil:
			missed = 0
		case errors.Is(err, os.ErrDeadlineExceeded) && missed < silenceSteps-1:
			missed++
			err = nil
		}
	}
	close(over)
	_ = c.Close()
	<-ended
	return err
}

// PeerAlive reports whether a node of the cluster answers on its liveness connection. This node is
// always alive.
func (n *Node) PeerAlive(id bridge.NodeID) bool {
	if id == n.cfg.NodeID {
		return true
	}
	_, ok := n.aliveFor(id)
	return ok
}

func (n *Node) aliveFor(id bridge.NodeID) (time.Duration, bool) {
	p := n.members.peer(id)
	if p == nil {
		return 0, false
	}
	return p.watcher.alive()
}
