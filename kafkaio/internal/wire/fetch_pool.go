package wire

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

const (
	// KeptConnections is how many idle connections to a broker stay open for the next reader.
	KeptConnections = 8
	// LimitTime is how long a FetchPool opens no further connections to a broker after a dial has failed.
	LimitTime = 10 * time.Second
	// A broker gets one dial at a time for each openPerDial connections that work. With only one, a crowd would wait for
	// seconds until a distant broker has its width again.
	openPerDial = 4
)

// A FetchPool has the connections for reads of older records. A crowd wants dozens for each broker, which may limit
// them, so the pool takes care that the feed, the producer and other programs on this address still get theirs:
//
//   - It dials in the background, at first one connection at a time. With TLS and SASL a handshake costs more than many
//     fetches, so a fetch takes whichever connection is free first, and no handshake is abandoned.
//   - After it has grown, it checks with one more dial that it has not taken the broker's last connection.
//   - If any dial of the Client fails, it gives back half of its connections to that broker.
//   - It closes the connections that have been idle for pingIdleAfter, except for KeptConnections.
//
// Its callers limit how many connections are in use. Any goroutine may call its methods.
type FetchPool struct {
	client  *Client
	limited func(addr string, connections int)
	ctx     context.Context // It ends with Close.
	cancel  context.CancelFunc
	dials   sync.WaitGroup

	mu      sync.Mutex
	brokers map[string]*brokerConns
}

// brokerConns are the connections to one broker. FetchPool.mu guards them.
type brokerConns struct {
	addr      string
	open      int               // So many are idle or in use.
	idle      []idleConn        // The longest idle is first.
	waiters   []chan dialResult // Each has one slot. There are none while a connection is idle.
	dialling  int               // So many dials are under way.
	probed    int               // The broker has had room for one more than so many connections.
	limit     int               // Until limitEnds, at most so many stay open.
	limitEnds time.Time
	expiry    *time.Timer // It is nil unless it is going to call closeUnused.
}

// A dialResult ends the wait for a connection.
type dialResult struct {
	conn  *Conn
	isOld bool // The connection has been used before.
	err   error
}

// A DialError means that a FetchPool has no connection to a broker, and cannot open one.
type DialError struct{ error }

func (e DialError) Unwrap() error { return e.error }

// NewFetchPool returns a FetchPool. It calls limited when it will have at most so many connections to a broker for
// LimitTime. That function must not call the pool. Close the pool at the end.
func NewFetchPool(c *Client, limited func(addr string, connections int)) *FetchPool {
	p := &FetchPool{client: c, limited: limited, brokers: map[string]*brokerConns{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fetchPools = append(slices.Clip(c.fetchPools), p)
	return p
}

// With is like Pool.With. A failed dial fails it only if the broker has no other connection of this pool.
func (p *FetchPool) With(ctx context.Context, addr string, fn func(*Conn) error) error {
	return withConn(ctx, p, addr, fn)
}

func (p *FetchPool) get(ctx context.Context, addr string) (w *Conn, old bool, err error) {
	for {
		idle, wait, err := p.takeOrWait(addr)
		switch began := time.Now(); {
		case err != nil:
			return nil, false, err
		case wait != nil:
			return p.await(ctx, addr, wait)
		case idle.works(ctx):
			return idle.conn, true, nil
		default:
			p.discard(ctx, addr, idle.conn, began)
		}
	}
}

// takeOrWait returns the connection that was used last, or else a channel that will bring one.
func (p *FetchPool) takeOrWait(addr string) (idle idleConn, wait chan dialResult, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return idle, nil, login.ErrClosed
	}
	b := p.brokers[addr]
	if b == nil {
		b = &brokerConns{addr: addr}
		p.brokers[addr] = b
	}
	if n := len(b.idle); n > 0 {
		idle, b.idle = b.idle[n-1], b.idle[:n-1]
		return idle, nil, nil
	}
	wait = make(chan dialResult, 1)
	b.waiters = append(b.waiters, wait)
	p.dialIfWanted(b)
	return idle, wait, nil
}

func (p *FetchPool) await(ctx context.Context, addr string, wait chan dialResult) (w *Conn, old bool, err error) {
	select {
	case got := <-wait:
		return got.conn, got.isOld, got.err
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.brokers[addr]
	if i := slices.Index(b.waiters, wait); i >= 0 {
		b.waiters = slices.Delete(b.waiters, i, i+1)
	} else if got := <-wait; got.conn != nil {
		p.release(b, got)
	}
	return nil, false, fmt.Errorf("wait for a connection to Kafka broker %s: %w", addr, ctx.Err())
}

func (b *brokerConns) isLimited() bool { return time.Now().Before(b.limitEnds) }

// dialIfWanted starts the dials that the waiters need. The caller holds mu.
func (p *FetchPool) dialIfWanted(b *brokerConns) {
	for b.dialling < min(len(b.waiters), max(1, b.open/openPerDial)) && (b.open+b.dialling < b.limit || !b.isLimited()) && p.ctx.Err() == nil {
		p.dial(b, false)
	}
}

// dial starts a dial. A probe only checks that the broker has room for another connection. The caller holds mu.
func (p *FetchPool) dial(b *brokerConns, isProbe bool) {
	b.dialling++
	p.dials.Go(func() {
		w, err := p.client.Open(p.ctx, b.addr)
		p.mu.Lock()
		defer p.mu.Unlock()
		b.dialling--
		switch {
		case err != nil && b.open == 0:
			b.failWaiters(DialError{err})
		case err != nil: // The waiters get the other connections.
			p.setLimit(b, b.open)
		case isProbe && len(b.waiters) == 0:
			w.Close()
			b.probed = b.open
		default:
			b.open++
			p.release(b, dialResult{conn: w})
		}
		p.dialIfWanted(b)
		if b.dialling == 0 && b.open > max(1, b.probed) && !b.isLimited() && p.ctx.Err() == nil {
			p.dial(b, true)
		}
	})
}

func (b *brokerConns) failWaiters(err error) {
	for _, wait := range b.waiters {
		wait <- dialResult{err: err}
	}
	b.waiters = nil
}

// dialFailed gives back half of the connections to a broker, because it may have refused the dial for their number.
func (p *FetchPool) dialFailed(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.brokers[addr]; b != nil && b.open > 1 {
		p.setLimit(b, b.open/2)
	}
}

// setLimit closes the idle connections above a limit. Those in use close when they come back. The caller holds mu.
func (p *FetchPool) setLimit(b *brokerConns, limit int) {
	if b.isLimited() {
		limit = min(limit, b.limit)
	}
	b.limit, b.limitEnds, b.probed = limit, time.Now().Add(LimitTime), 0
	b.closeIdle(min(len(b.idle), max(0, b.open-limit)))
	p.limited(b.addr, limit)
}

// closeIdle closes the n connections that have been idle for longest.
func (b *brokerConns) closeIdle(n int) {
	for _, idle := range b.idle[:n] {
		idle.conn.Close()
	}
	b.idle = slices.Delete(b.idle, 0, n)
	b.open -= n
}

func (p *FetchPool) put(addr string, w *Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.release(p.brokers[addr], dialResult{conn: w, isOld: true})
}

// release gives an open connection to the first waiter, keeps it, or closes it. The caller holds mu.
func (p *FetchPool) release(b *brokerConns, free dialResult) {
	switch {
	case p.ctx.Err() != nil || b.open > b.limit && b.isLimited():
		free.conn.Close()
		b.open--
	case len(b.waiters) > 0:
		b.waiters[0] <- free
		b.waiters = slices.Delete(b.waiters, 0, 1)
	default:
		b.idle = append(b.idle, idleConn{conn: free.conn, since: time.Now()})
		p.closeUnused(b)
	}
}

// closeUnused closes the surplus of idle connections, now or when it is due. The caller holds mu.
func (p *FetchPool) closeUnused(b *brokerConns) {
	for b.expiry == nil && len(b.idle) > 0 && b.open > KeptConnections {
		left := pingIdleAfter - time.Since(b.idle[0].since)
		if left <= 0 {
			b.closeIdle(1)
			b.probed = 0 // A neighbour may take the room.
			continue
		}
		b.expiry = time.AfterFunc(left, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			b.expiry = nil
			p.closeUnused(b)
		})
	}
}

// discard is like Pool.discard.
func (p *FetchPool) discard(ctx context.Context, addr string, w *Conn, began time.Time) {
	w.Close()
	closesAll := breaksOthers(ctx, began)
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.brokers[addr]
	b.open--
	if closesAll {
		b.closeIdle(len(b.idle))
	}
	p.dialIfWanted(b)
}

// Close closes the idle connections, and those in use when they come back. It waits for the end of the dials.
func (p *FetchPool) Close() {
	c := p.client
	c.mu.Lock()
	c.fetchPools = slices.DeleteFunc(slices.Clone(c.fetchPools), func(other *FetchPool) bool { return other == p })
	c.mu.Unlock()

	p.mu.Lock()
	p.cancel()
	for _, b := range p.brokers {
		b.closeIdle(len(b.idle))
		b.failWaiters(login.ErrClosed)
		if b.expiry != nil {
			b.expiry.Stop()
		}
	}
	p.mu.Unlock()
	p.dials.Wait()
}

// dialFailed tells the client's FetchPools of a failed dial.
func (c *Client) dialFailed(addr string) {
	c.mu.Lock()
	pools := c.fetchPools
	c.mu.Unlock()
	for _, p := range pools {
		p.dialFailed(addr)
	}
}
