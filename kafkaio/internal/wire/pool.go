package wire

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

// Pool keeps idle connections to each broker for short requests.
type Pool struct {
	client  *Client
	maxIdle int

	mu     sync.Mutex
	closed bool
	idle   map[string][]idleConn
}

type idleConn struct {
	conn  *Conn
	since time.Time
}

const (
	// pingIdleAfter is how long a connection may be idle and still be used without a ping.
	pingIdleAfter = 5 * time.Second
	// silentAfter is how long a connection may give no answer before it is taken for dead.
	silentAfter = time.Second
)

// NewPool returns a Pool that keeps up to maxIdle connections to each broker. That should be as many
// as are used at a time: each one above it costs a handshake for a single request. Close the Pool at
// the end.
func NewPool(c *Client, maxIdle int) *Pool { return &Pool{client: c, maxIdle: maxIdle} }

// With calls fn with a connection to addr, which may be AnyBroker. If an idle connection turns out to
// be broken, fn is called once more with a new one. The connection stays open if fn succeeded or
// returned an error code that Kafka sent as the answer. A refused renewal of the session contains an
// error code too, but is no answer, so it closes the connection.
func (p *Pool) With(ctx context.Context, addr string, fn func(*Conn) error) error {
	return withConn(ctx, p, addr, fn)
}

// A connSource is a Pool or a FetchPool.
type connSource interface {
	get(ctx context.Context, addr string) (w *Conn, old bool, err error)
	put(addr string, w *Conn)
	discard(ctx context.Context, addr string, w *Conn, began time.Time)
}

func withConn(ctx context.Context, p connSource, addr string, fn func(*Conn) error) error {
	for {
		w, old, err := p.get(ctx, addr)
		if err != nil {
			return err
		}
		began := time.Now()
		err = fn(w)
		var code kafka.Error
		if err == nil || errors.As(err, &code) && !IsRefused(err) {
			p.put(addr, w)
			return err
		}
		p.discard(ctx, addr, w, began)
		if !old || ctx.Err() != nil || IsTimeout(err) {
			return err
		}
	}
}

// discard closes a connection on which a request has failed, and with it the broker's idle ones. What
// breaks one, such as a restart or a firewall that loses its state, usually breaks all, and each would
// cost a timeout. A caller that gives up early says nothing about the others.
func (p *Pool) discard(ctx context.Context, addr string, w *Conn, began time.Time) {
	w.Close()
	if !breaksOthers(ctx, began) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, idle := range p.idle[addr] {
		idle.conn.Close()
	}
	delete(p.idle, addr)
}

// breaksOthers reports whether a failed request says anything about the broker's other connections.
func breaksOthers(ctx context.Context, began time.Time) bool {
	return ctx.Err() == nil || time.Since(began) >= silentAfter
}

// get returns an idle connection, for which old is true, or else a new one.
func (p *Pool) get(ctx context.Context, addr string) (w *Conn, old bool, err error) {
	idle, err := p.takeIdle(addr)
	if err != nil {
		return nil, false, err
	}
	if idle.conn != nil {
		began := time.Now()
		if idle.works(ctx) {
			return idle.conn, true, nil
		}
		p.discard(ctx, addr, idle.conn, began)
	}
	if addr == AnyBroker {
		w, err = p.client.dialFirst(ctx, p.client.known())
	} else {
		w, err = p.client.Open(ctx, addr)
	}
	return w, false, err
}

// takeIdle removes the connection that was used last. The result is zero if there is none.
func (p *Pool) takeIdle(addr string) (idleConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.idle[addr]
	switch {
	case p.closed:
		return idleConn{}, login.ErrClosed
	case len(all) == 0:
		return idleConn{}, nil
	}
	p.idle[addr] = all[:len(all)-1]
	return all[len(all)-1], nil
}

// works pings a connection that has been idle for long. A fetch on a dead one would fail only after
// its wait and requestTimeout.
func (c idleConn) works(ctx context.Context) bool {
	if time.Since(c.since) < pingIdleAfter || time.Now().Before(c.conn.muted) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	return c.conn.Ping(ctx) == nil
}

func (p *Pool) put(addr string, w *Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle[addr]) >= p.maxIdle {
		w.Close()
		return
	}
	if p.idle == nil {
		p.idle = map[string][]idleConn{}
	}
	p.idle[addr] = append(p.idle[addr], idleConn{conn: w, since: time.Now()})
}

// Close closes the idle connections, and those in use when they come back.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, all := range p.idle {
		for _, idle := range all {
			idle.conn.Close()
		}
	}
	p.idle = nil
}
