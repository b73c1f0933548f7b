package tidewire

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/dialorder"
	"github.com/tidewire/tidewire/internal/httpclient"
)

// Client is a connection to a cluster. It reconnects by itself, and may be used by several
// goroutines.
//
// One goroutine (run) connects and reads. For each connection another goroutine writes. mu guards
// all fields below it. It is only held briefly, and never while waiting.
type Client struct {
	cfg    Config
	http   *http.Client
	ctx    context.Context // ends with Close, or after a fatal error
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when run has returned
	slots  chan struct{} // one token for each running publish
	used   chan struct{} // one slot: the application uses a resting client

	requests   requests
	warnings   *warnings
	tokenCalls atomic.Int64 // how often the token source has been called

	// A token that the token source returned and that no connection has used yet, and when the
	// source returned it. Only run uses both.
	token   string
	tokenAt time.Time

	mu  sync.Mutex
	end error // not nil: the client is closed, or had a fatal error
	// rests: there is no token, and the cluster requires one. The client connects again when it is
	// used.
	rests  bool
	lastID int64
	user   identity // who is logged in, as far as is known
	conn   *conn    // nil: no connection is ready for ops
	node   string
	clock  clock // This is that of the last node, also while there is no connection.
	subs   map[*Subscription]struct{}
	feeds  map[string]*feed           // by subject; they do not overlap
	under  map[string]int             // by pattern: how many feeds it covers
	served map[string][]*Subscription // by subject: the subscriptions that a feed serves
	pubs   map[int64]*publish
	wants  map[string]wanted // by topic
	// drained is set when Close begins, and closed when no publish runs any more.
	drained chan struct{}
	// conflated has the subscriptions with a pattern and a conflation interval.
	conflated map[*Subscription]struct{}
	withLast  map[*Subscription]struct{}
	// extra has the clients for subscriptions that cannot share the connection.
	extra   []*Client
	isExtra bool
	// asyncQueues has the publishes of PublishAsync, and those of Publish behind them, by subject. The first of each
	// is running, and others may follow it: see pipeline.go.
	asyncQueues map[string][]*publish
	held        map[string]*heldKey // by subject
	// nextBadRequest is when a subscription whose refusal counts as a bad request may next ask again.
	nextBadRequest time.Time
}

// New returns a client and starts to connect, without waiting for the connection. An error is
// always about the configuration. Call Close at the end.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return startClient(cfg, &warnings{show: cfg.OnWarning, shown: map[string]bool{}}, &watchQueue{}), nil
}

// startClient starts a client or one of its extra connections, which share shown and watches.
func startClient(cfg Config, shown *warnings, watches *watchQueue) *Client {
	c := &Client{
		cfg: cfg, warnings: shown, http: cfg.HTTPClient, done: make(chan struct{}), used: make(chan struct{}, 1),
		slots: make(chan struct{}, cfg.MaxPublishes),
		subs:  map[*Subscription]struct{}{}, feeds: map[string]*feed{}, under: map[string]int{}, served: map[string][]*Subscription{}, wants: map[string]wanted{},
		pubs: map[int64]*publish{}, asyncQueues: map[string][]*publish{}, held: map[string]*heldKey{},
		conflated: map[*Subscription]struct{}{}, withLast: map[*Subscription]struct{}{},
		requests: requests{checking: make(chan struct{}, 1), watches: watches},
	}
	if c.http == nil {
		c.http = &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment}}
	}
	if c.http.CheckRedirect == nil { // After a redirect to ws:// the token would be sent unencrypted.
		own := *c.http
		own.CheckRedirect = httpclient.NoDowngrades
		c.http = &own
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	go c.run(dialorder.New(cfg.Nodes, cfg.InOrder))
	return c
}

// Close waits up to a second for the answers to the running publishes, and refuses new ones. It then ends all
// subscriptions, publishes, requests and holds with ErrClosed, stores the vectors, and waits for the client's
// goroutines. That takes at most about another second, for the server to close the connection. The possible errors
// are ErrUnanswered and ErrStore. Close may be called again.
func (c *Client) Close() error {
	c.awaitPublishes()
	c.mu.Lock()
	var subs []*Subscription
	for s := range c.subs {
		subs = append(subs, s)
	}
	unanswered := c.unanswered()
	c.endAll(ErrClosed)
	c.mu.Unlock()
	errs := make([]error, len(subs)+len(c.extra)) // nobody changes extra any more
	var extra sync.WaitGroup
	for i, e := range c.extra {
		extra.Go(func() { errs[len(subs)+i] = e.Close() })
	}
	for i, s := range subs {
		errs[i] = s.storeAtEnd()
	}
	extra.Wait()
	<-c.done
	if c.cfg.HTTPClient == nil {
		c.http.CloseIdleConnections()
	}
	return errors.Join(append(errs, unanswered)...)
}

// Node returns the name of the node that the client is connected to; empty if there is no
// connection.
func (c *Client) Node() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil {
		return ""
	}
	return c.conn.node
}

// fail ends the client for good. The first reason is kept.
func (c *Client) fail(why error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endAll(why)
}

// endAll does the work of fail. mu is held.
func (c *Client) endAll(why error) {
	if c.end == nil {
		c.end = why
		c.refuseAll(why)
		c.endHolds(why)
	}
	c.cancel(why)
}

// refuseAll ends every subscription, publish and request. mu is held.
func (c *Client) refuseAll(why error) {
	c.endRequests(why)
	for s := range c.subs {
		s.finish(why)
	}
	clear(c.asyncQueues) // so that the end of one publish does not send the next
	for _, p := range c.pubs {
		p.finish(Acked{}, why)
	}
}

// loseLogin ends all subscriptions and publishes, and reports whether the client rests now. It does not while a hold
// is open, because the token may be missing only for a moment, and no call of the application would follow.
func (c *Client) loseLogin(why error) (rests bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refuseAll(why)
	c.rests = true
	for _, k := range c.held {
		k.show("", why)
		c.rests = c.rests && len(k.holds) == 0
	}
	return c.rests
}

// rest waits until the application uses the client again. A user may have logged in by then.
func (c *Client) rest() {
	select {
	case <-c.used:
	case <-c.ctx.Done():
	}
}

// reason returns why the client has ended, or nil. It also wakes a resting client, so every method
// that uses the client calls it first. mu is held.
func (c *Client) reason() error {
	if c.end == nil && c.rests {
		c.rests = false
		c.used <- struct{}{} // this never blocks: one value is sent for each rest
	}
	return c.end
}

// run keeps one connection open until the client ends.
func (c *Client) run(order *dialorder.Order) {
	defer close(c.done)
	wait := backoff{base: c.cfg.BackoffBase, max: c.cfg.BackoffMax}
	for c.ctx.Err() == nil {
		addr := order.Next()
		out := c.serve(addr)
		if out.elsewhere != nil {
			order.Hints = out.elsewhere
		}
		if c.ctx.Err() != nil {
			return
		}
		if out.fatal {
			c.cfg.Log.Error("stopped: every node would refuse this client", "addr", addr, "err", out.err)
			c.cfg.OnState(State{Addr: addr, Node: out.node, Err: out.err})
			c.fail(out.err)
			return
		}
		if hasCode(out.err, CodeLimit) {
			c.connectionLimited()
		}
		if out.useful {
			wait.reset()
		}
		rests := out.nobody && c.loseLogin(out.err)
		if rests {
			c.cfg.Log.Warn("there is no token, and the cluster requires one: waiting until the client is used again", "addr", addr, "node", out.node, "err", out.err)
			c.cfg.OnState(State{Addr: addr, Node: out.node, Err: out.err})
			c.rest()
		}
		pause := wait.next(out.floor)
		if !rests {
			c.cfg.Log.Warn("not connected", "addr", addr, "node", out.node, "err", out.err, "retry_in", pause)
			c.cfg.OnState(State{Addr: addr, Node: out.node, Err: out.err, RetryIn: pause})
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-c.ctx.Done():
			timer.Stop()
		}
	}
}

// id returns a new op id. mu is held.
func (c *Client) id() int64 {
	c.lastID++
	return c.lastID
}

// attach uses a connection for ops from now on, and sends everything that has no answer yet.
func (c *Client) attach(n *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.end != nil {
		return
	}
	c.conn = n
	for s := range c.subs {
		s.start()
	}
	for _, f := range c.feeds {
		f.start()
	}
	c.clock = n.clock
	c.resendPublishes()
	for _, k := range c.held {
		k.send()
	}
}

// detach removes a connection that has ended. Answers that were expected on it will not arrive.
// tooLarge means that the server closed it because of a frame that was too large.
func (c *Client) detach(n *conn, tooLarge bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n.closed = true
	n.stopLateTimer()
	if tooLarge {
		c.refuseLargest(n)
	}
	n.calls, n.refused = nil, nil
	if c.conn != n {
		return
	}
	c.conn, c.node = nil, n.node
	for _, f := range c.feeds {
		f.disconnected()
	}
	for s := range c.subs {
		s.disconnected()
	}
	for _, k := range c.held {
		k.disconnected()
	}
}

// isUnauthenticated reports whether the server refused the token.
func isUnauthenticated(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == CodeUnauthenticated
}
