package tidewire

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// A want says which records of a topic a subscription asks for. A record does not say for which
// subscription it is, so only subscriptions with the same want can share a connection. For each
// other want the client makes an extra one: a Client that ends with its last subscription.
type want struct {
	state  bool
	filter string
	left   bool
	pages  paging
	// since keeps a long replay from delaying the subscriptions that only want new records.
	since bool
	// conflate is set if only the node can conflate the records: the client does not learn that the
	// newest record of a key does not fit the filter.
	conflate time.Duration
}

// wanted is what the subscriptions to a topic want on a connection, and how many there are.
type wanted struct {
	want
	subs int
}

// want returns what the options ask for. With State a node always reports keys that no longer fit,
// and without a filter every key fits.
func (o *SubOptions) want(subject string) want {
	w := want{state: o.State, since: o.hasSince(), filter: o.Filter, left: o.Left && o.Filter != "" && !o.State}
	if w.filter != "" && !w.left && !w.state {
		w.conflate = o.Conflate
	}
	if o.Limit > 0 {
		w.pages = paging{subject: subject, limit: o.Limit, order: cmp.Or(o.Order, OrderKey)}
	}
	return w
}

func topicOf(subject string) string {
	topic, _, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	return topic
}

// add gives a subscription to the connection on which others to the topic have the same want, or
// else to one without others to the topic.
func (c *Client) add(s *Subscription) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.reason(); err != nil {
		return err
	}
	c.extra = slices.DeleteFunc(c.extra, (*Client).stopped)
	for _, subs := range []bool{true, false} {
		if c.tryRegister(s, subs) || slices.ContainsFunc(c.extra, func(e *Client) bool {
			e.mu.Lock()
			defer e.mu.Unlock()
			return e.end == nil && e.tryRegister(s, subs)
		}) {
			return nil
		}
	}
	cfg := c.cfg
	cfg.OnState, cfg.HTTPClient = func(State) {}, c.http
	e := startClient(cfg, c.warnings, c.requests.watches)
	c.extra = append(c.extra, e)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.isExtra = true
	e.tryRegister(s, false)
	return nil
}

// tryRegister registers a subscription if this connection can serve it, and reports whether it did.
// With shared, other subscriptions to the same topic must exist and have the same want. Without
// shared, there must be no others. mu is held.
func (c *Client) tryRegister(s *Subscription, shared bool) bool {
	topic := topicOf(s.subject)
	w := c.wants[topic]
	if shared != (w.subs > 0) || shared && w.want != s.want || c.liftsConflation(s) || c.replaysPattern(s) {
		return false
	}
	if s.opts.Last > 0 {
		c.withLast[s] = struct{}{}
	}
	if s.isConflatedPattern() {
		c.conflated[s] = struct{}{}
	}
	c.wants[topic] = wanted{s.want, w.subs + 1}
	s.c = c
	c.subs[s] = struct{}{}
	s.start()
	return true
}

// replaysPattern reports whether a subscription with Last would share the feed of a pattern here. That feed would
// resume from before the key's old records, so the node would read those of all other keys since then. mu is held.
func (c *Client) replaysPattern(s *Subscription) bool {
	if !strings.HasSuffix(s.subject, "/*") {
		f := c.feedOf(s.subject)
		return s.opts.Last > 0 && f != nil && f.subject != s.subject
	}
	for narrow := range c.withLast {
		if covers(s.subject, narrow.subject) {
			return true
		}
	}
	return false
}

func (s *Subscription) isConflatedPattern() bool {
	return s.opts.Conflate > 0 && strings.HasSuffix(s.subject, "/*")
}

// liftsConflation reports whether s would share a feed here that brings all keys of a pattern at a rate which only
// some of them need. mu is held.
func (c *Client) liftsConflation(s *Subscription) bool {
	lifts := func(narrow, wide *Subscription) bool {
		return narrow.opts.Conflate < wide.opts.Conflate && narrow.subject != wide.subject && covers(wide.subject, narrow.subject)
	}
	others := c.conflated
	if s.isConflatedPattern() {
		others = c.subs
	}
	for other := range others {
		if lifts(s, other) || lifts(other, s) {
			return true
		}
	}
	return false
}

// release is called when a subscription has ended. mu is held.
func (c *Client) release(s *Subscription) {
	delete(c.subs, s)
	delete(c.conflated, s)
	delete(c.withLast, s)
	topic := topicOf(s.subject)
	if w := c.wants[topic]; w.subs > 1 {
		c.wants[topic] = wanted{w.want, w.subs - 1}
	} else {
		delete(c.wants, topic)
	}
	if c.isExtra && len(c.subs) == 0 && c.end == nil {
		c.end = ErrClosed
		c.cancel(ErrClosed)
	}
}

func (c *Client) stopped() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}
