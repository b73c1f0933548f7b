package tidewire

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

const (
	// maxWatches is how many replies are watched at a time, because a node limits a session's subscriptions.
	maxWatches = 64
	// watchTurn is how long a live watch keeps its place while other requests wait for one.
	watchTurn = 5 * time.Second
)

// requests is what the running calls of Request share. Each call does its work on its caller's goroutine.
type requests struct {
	checking chan struct{} // one slot, taken by the request that checks whether replies can be read
	watches  chan struct{} // one token for each reply that is watched
	waiting  atomic.Int64  // how many requests wait for such a token
	readable atomic.Bool   // a watch has been live, and none was refused since
	running  []*call       // the oldest first; guarded by Client.mu
}

// call is a running Request.
type call struct {
	c      *Client
	mid    string
	reply  string // the subject of its reply
	cancel context.CancelCauseFunc
	sent   atomic.Bool // it may have been written
}

// Request publishes a message and waits for the backend's reply: the record under Config.Replies whose last
// part is the message id (see docs/requests.md). Like a publish it continues over any number of connections.
// If the client cannot read replies, the message is not sent.
//
// Errors: *Error (the cluster has refused the message, or to show the reply), *UnsubscribedError, ErrNoReply,
// ErrClosed, or the error of ctx. Each is joined with ErrUncertain if the backend may still carry the request
// out. A refusal by the backend is a reply like any other.
//
// Nothing is stored. To learn the outcome after ErrUncertain or in a later process, choose m.Mid yourself, keep
// it, and make the same request again: that returns the same reply.
func (c *Client) Request(ctx context.Context, subject string, m Message) (*Record, error) {
	if m.Mid == "" {
		m.Mid = rand.Text()
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	if !utf8.ValidString(m.Mid) {
		return nil, errors.New("tidewire: the message id of a request must be valid UTF-8: encode it, for example as hex")
	}
	if c.cfg.Replies == "" {
		return nil, errors.New(`tidewire: Config.Replies is empty: set it to the subject of this user's replies, such as Subject("replies", user)`)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &call{c: c, mid: m.Mid, reply: c.cfg.Replies + "/" + escapeKey(m.Mid), cancel: cancel}
	if err := r.begin(); err != nil {
		return nil, err
	}
	defer r.end()
	reply, err := r.run(ctx, subject, m)
	if err == nil {
		return reply, nil
	}
	if r.sent.Load() {
		err = fmt.Errorf("%w (message id %s): %w", ErrUncertain, m.Mid, err)
	}
	return nil, fmt.Errorf("request to %s: %w", subject, err)
}

func (r *call) begin() error {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if err := r.c.reason(); err != nil {
		return err
	}
	r.c.requests.running = append(r.c.requests.running, r)
	return nil
}

func (r *call) end() {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	r.c.requests.running = slices.DeleteFunc(r.c.requests.running, func(other *call) bool { return other == r })
}

// endRequests ends every running request. mu is held.
func (c *Client) endRequests(why error) {
	c.requests.readable.Store(false)
	for _, r := range c.requests.running {
		r.cancel(why)
	}
}

func (r *call) run(ctx context.Context, subject string, m Message) (*Record, error) {
	if reply, err := r.check(ctx); reply != nil || err != nil {
		return reply, err
	}
	if _, err := r.c.Publish(ctx, subject, m); err != nil && !errors.Is(err, ErrUncertain) {
		return nil, err
	}
	r.sent.Store(true)
	until := time.Now().Add(cmp.Or(m.ReplyWithin, 24*time.Hour))
	for {
		// Only a watch that begins after the time is over proves that there is no reply: the connection of
		// an earlier one may have been dead.
		isLast := !time.Now().Before(until)
		if reply, err := r.watchInTurn(ctx, until); reply != nil || err != nil {
			return reply, err
		}
		if isLast {
			return nil, ErrNoReply
		}
	}
}

// check finds out whether replies can be read, unless that is known. It may find the reply to an earlier
// request with the same id.
func (r *call) check(ctx context.Context) (*Record, error) {
	shared := &r.c.requests
	select {
	case shared.checking <- struct{}{}:
		defer func() { <-shared.checking }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if shared.readable.Load() {
		return nil, nil
	}
	return r.watch(ctx, time.Time{})
}

func (r *call) watchInTurn(ctx context.Context, until time.Time) (*Record, error) {
	shared := &r.c.requests
	shared.waiting.Add(1)
	select {
	case shared.watches <- struct{}{}:
		shared.waiting.Add(-1)
		defer func() { <-shared.watches }()
		return r.watch(ctx, until)
	case <-ctx.Done():
		shared.waiting.Add(-1)
		return nil, context.Cause(ctx)
	}
}

// watch subscribes to the reply and returns it. It returns nil if the subscription has been live without one,
// and until has passed or it is another request's turn.
func (r *call) watch(ctx context.Context, until time.Time) (reply *Record, err error) {
	shared := &r.c.requests
	defer func() {
		if err != nil && ctx.Err() == nil {
			shared.readable.Store(false)
		}
	}()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	sub, err := r.c.Subscribe(ctx, r.reply, SubOptions{State: true})
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	shared.readable.Store(true)
	for {
		reply, err := firstValue(ctx, sub, min(watchTurn, time.Until(until)))
		if reply != nil || err != nil || !time.Now().Before(until) || shared.waiting.Load() > 0 {
			return reply, err
		}
	}
}

// firstValue returns the first record that is not null, or nil if none is queued or comes within a time.
func firstValue(ctx context.Context, sub *Subscription, within time.Duration) (*Record, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, within, ErrNoReply)
	defer cancel()
	for {
		item, err := sub.Next(ctx)
		if errors.Is(err, ErrNoReply) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if record, ok := item.(*Record); ok && !record.Null {
			return record, nil
		}
	}
}
