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

// forbiddenRetries are the delays after which a request with Message.After is retried if it is forbidden.
var forbiddenRetries = [...]time.Duration{50 * time.Millisecond, 200 * time.Millisecond, 800 * time.Millisecond, 3200 * time.Millisecond}

var errUnreadableReply = fmt.Errorf("%w: it may be among records that the cluster cannot read", ErrNoReply)

// requests is what the running calls of Request share. Each call does its work on its caller's goroutine.
type requests struct {
	checking chan struct{} // one slot, taken by the request that checks whether replies can be read
	watches  *watchQueue
	readable atomic.Bool // a watch has been live, and none was refused since
	running  []*call     // the oldest first; guarded by Client.mu
}

// call is a running Request.
type call struct {
	c            *Client
	mid          string
	reply        string // the subject of its reply
	cancel       context.CancelCauseFunc
	ended        <-chan struct{}
	sent         atomic.Bool // it has been acknowledged
	mayBeWritten bool
	replyWithin  time.Duration
	// limitedSince is when the limit of subscriptions first kept it from being sent. The watch queue's mutex guards it.
	limitedSince time.Time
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
	r := &call{c: c, mid: m.Mid, reply: c.cfg.Replies + "/" + escapeKey(m.Mid), cancel: cancel, ended: ctx.Done()}
	r.replyWithin = cmp.Or(m.ReplyWithin, 24*time.Hour)
	earlier, err := r.begin(m.After)
	if err != nil {
		return nil, err
	}
	defer r.end()
	reply, err := r.run(ctx, subject, m, earlier)
	if err == nil {
		return reply, nil
	}
	if r.mayBeWritten {
		err = fmt.Errorf("%w (message id %s): %w", ErrUncertain, m.Mid, err)
	}
	return nil, fmt.Errorf("request to %s: %w", subject, err)
}

// begin registers the request, and returns the running ones that have the message id after.
func (r *call) begin(after string) (earlier []*call, err error) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if err := r.c.reason(); err != nil {
		return nil, err
	}
	for _, other := range r.c.requests.running {
		if other.mid == after {
			earlier = append(earlier, other)
		}
	}
	r.c.requests.running = append(r.c.requests.running, r)
	return earlier, nil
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

func (r *call) run(ctx context.Context, subject string, m Message, earlier []*call) (*Record, error) {
	for _, other := range earlier {
		select {
		case <-other.ended:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	if reply, err := r.check(ctx); reply != nil || err != nil {
		return reply, err
	}
	publishErr := r.publish(ctx, subject, m)
	if publishErr != nil && !errors.Is(publishErr, ErrUncertain) {
		return nil, publishErr
	}
	r.mayBeWritten = true
	if publishErr == nil {
		r.sent.Store(true)
		return r.awaitReply(ctx, time.Now().Add(r.replyWithin))
	}
	// The request may never have been written, so it gets only one check for its reply.
	reply, err := r.awaitReply(ctx, time.Now())
	if errors.Is(err, ErrNoReply) {
		err = fmt.Errorf("%w: %w", err, publishErr)
	}
	return reply, err
}

func (r *call) publish(ctx context.Context, subject string, m Message) error {
	for retries := 0; ; retries++ {
		_, err := r.c.Publish(ctx, subject, m)
		if m.After == "" || retries == len(forbiddenRetries) || !hasCode(err, CodeForbidden) || errors.Is(err, ErrUncertain) {
			return err
		}
		if err := waitFor(ctx, forbiddenRetries[retries]); err != nil {
			return err
		}
	}
}

func (r *call) awaitReply(ctx context.Context, until time.Time) (*Record, error) {
	queue := r.c.requests.watches
	w := queue.join(r.c, r.reply, r.cancel)
	defer queue.leave(w)
	noReply := ErrNoReply
	for {
		if err := queue.awaitTurn(ctx, w, until); err != nil {
			return nil, err
		}
		// Only a watch that begins after the time is over proves that there is no reply: the connection of
		// an earlier one may have been dead.
		isLast := !time.Now().Before(until)
		reply, err := r.watch(ctx, until, w)
		queue.release(w)
		switch {
		case errors.Is(err, errYielded):
			continue
		case errors.Is(err, errUnreadableReply):
			until, noReply = time.Now(), err
		case hasCode(err, CodeUnauthenticated) && r.c.cfg.TokenSource != nil && !isLast:
			// The token source may have a token at its next call.
			if err := waitFor(ctx, min(watchTurn, time.Until(until))); err != nil {
				return nil, err
			}
		case reply != nil || err != nil:
			return reply, err
		}
		if isLast {
			return nil, noReply
		}
	}
}

// check finds out whether replies can be read, unless that is known. It may find the reply to an earlier
// request with the same id.
func (r *call) check(ctx context.Context) (*Record, error) {
	shared := &r.c.requests
	if shared.readable.Load() {
		return nil, nil
	}
	defer shared.watches.awaitCheck(r)()
	select {
	case shared.checking <- struct{}{}:
		defer func() { <-shared.checking }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if shared.readable.Load() {
		return nil, nil
	}
	reply, err := r.watch(ctx, time.Time{}, nil)
	if errors.Is(err, errUnreadableReply) || errors.Is(err, errYielded) {
		return nil, nil // The request is not sent yet.
	}
	return reply, err
}

// watch subscribes to the reply and returns it. It returns nil if the subscription has been live without one,
// and until has passed or it is another request's turn. w is nil for a check, which takes no turn.
func (r *call) watch(ctx context.Context, until time.Time, w *watcher) (reply *Record, err error) {
	shared := &r.c.requests
	defer func() {
		if err != nil && ctx.Err() == nil && !errors.Is(err, errUnreadableReply) && !errors.Is(err, errYielded) {
			shared.readable.Store(false)
		}
	}()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	turn, endTurn := context.WithCancelCause(ctx)
	defer endTurn(nil)
	shared.watches.began(w, func() { endTurn(errYielded) })
	sub, err := r.subscribe(turn)
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	shared.readable.Store(true)
	if w != nil {
		shared.watches.becameLive(w, func() { endTurn(ErrNoReply) })
	}
	for {
		reply, err := firstValue(turn, sub, min(watchTurn, time.Until(until)))
		if hasCode(err, CodeLimit) && ctx.Err() == nil {
			return nil, errYielded // It was refused after a reconnect.
		}
		if reply != nil || err != nil || turn.Err() != nil || !time.Now().Before(until) || shared.watches.hasWaiting() {
			return reply, err
		}
	}
}

// subscribe asks again after any CodeLimit, also after that of a session, which Subscribe takes as final.
func (r *call) subscribe(ctx context.Context) (*Subscription, error) {
	for {
		sub, err := r.c.Subscribe(ctx, r.reply, SubOptions{State: true})
		if !hasCode(err, CodeLimit) {
			return sub, err
		}
		err = waitFor(ctx, watchTurn)
		if err != nil {
			return nil, err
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
		switch item := item.(type) {
		case *Record:
			if !item.Null {
				return item, nil
			}
		case *Gap:
			if item.Reason == "unreadable" {
				return nil, errUnreadableReply
			}
		}
	}
}

func hasCode(err error, code string) bool {
	refused, ok := errors.AsType[*Error](err)
	return ok && refused.Code == code
}

func waitFor(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
