package tidewire

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// A feed is one subscription on the server. It serves all the application's subscriptions that can
// receive the same records, because a record names only its own subject and not the subscription.
// The feed's subject is the widest of theirs.
//
//  1. Each subscription has its own vector, and receives only records after it.
//  2. The server sets that vector: the feed sends a sub with the options of this one subscription.
//     An unsub follows, and records that arrive in between are ignored.
//  3. When all subscriptions have a vector, the feed continues from the earliest one. The last of
//     these subs is kept if it started early enough.
//
// Client.mu guards all fields.
type feed struct {
	c       *Client
	subject string
	want    want
	readers map[*Subscription]struct{}

	at Vector // everything up to here was passed on; nil: records are ignored
	// conflate: at most one record of each subject arrives in this time; zero: every record.
	conflate time.Duration
	live     bool
	wire     *request // the sub that the server serves once it has read every sent op; nil: none
	asking   bool
	over     bool
	// hole is the record that showed a hole in the stream. Subscribing again should fill it.
	hole  *Position
	timer *time.Timer // runs until a refused sub is tried again
	keys  *keys       // nil: without State
}

// ask is a sub for subscriptions with the same request.
type ask struct {
	request request
	whose   []*Subscription
}

// reach orders asks. The last one may be kept: it has the feed's subject and goes back furthest.
func (f *feed) reach(a ask) int {
	switch {
	case a.request.Subject != f.subject:
		return -1
	case a.request.History < 0 || a.request.Since != nil:
		return int(^uint(0) >> 1)
	}
	return cmp.Or(a.request.Last, a.request.History)
}

// start changes the subscription on the server if the application's subscriptions need that.
func (f *feed) start() {
	if f.keys != nil {
		f.keys.start()
		return
	}
	n := f.c.conn
	if n == nil || f.over || f.asking || f.timer != nil || len(f.readers) == 0 {
		return
	}
	conflate := time.Duration(-1)
	var asks []ask
	index := map[string]int{}
	for s := range f.readers {
		if conflate < 0 || s.opts.Conflate < conflate {
			conflate = s.opts.Conflate
		}
		if s.placed {
			continue
		}
		r := s.request()
		key, _ := json.Marshal(r) // cannot fail: it has only text and numbers
		i, ok := index[string(key)]
		if !ok {
			i = len(asks)
			index[string(key)] = i
			asks = append(asks, ask{request: r})
		}
		asks[i].whose = append(asks[i].whose, s)
	}
	if len(asks) == 0 && f.at != nil && conflate == f.conflate {
		return
	}
	f.asking = true
	if len(asks) == 0 {
		f.stop()
		f.unsub(n, nil)
		f.sub(n, request{Subject: f.subject, Resume: f.earliest()}, conflate, func(a *answer) {
			f.asking = false
			if a.Op == "subbed" && (a.Recovered == nil || *a.Recovered) {
				f.serve(a, conflate)
			} else {
				f.askAll(a)
			}
		})
		return
	}
	f.unsub(n, f.stop) // until the answer, records are still passed on
	slices.SortStableFunc(asks, func(a, b ask) int { return cmp.Compare(f.reach(a), f.reach(b)) })
	for i, ask := range asks {
		last := i == len(asks)-1
		f.sub(n, ask.request, conflate, func(a *answer) {
			for _, s := range ask.whose {
				if s.feed == f {
					s.answered(n, a, ask.request.Resume != nil)
				}
			}
			if !last || f.over {
				return
			}
			f.asking = false
			if a.Op == "subbed" && f.wire != nil && f.serves(normal(a.At)) {
				f.serve(a, conflate)
			} else {
				f.start()
			}
		})
		if !last || ask.request.Subject != f.subject {
			f.unsub(n, nil)
		}
	}
}

func (f *feed) sub(n *conn, r request, conflate time.Duration, then func(*answer)) {
	f.wire = &r
	r.Op, r.ID, r.Conflate = "sub", f.c.id(), conflate.Milliseconds()
	r.State, r.Filter, r.Left = f.want.state, f.want.filter, f.want.left
	n.send(&r, func(a *answer) {
		if a.Op != "subbed" && f.wire == &r {
			f.wire = nil
		}
		if f.over {
			return
		}
		if a.Code == CodeLimit {
			f.c.requests.watches.limited(r.Subject, a.RetryMS > 0)
		}
		then(a)
	})
}

func (f *feed) unsub(n *conn, then func()) {
	if f.wire == nil {
		return
	}
	n.send(&request{Op: "unsub", ID: f.c.id(), Subject: f.wire.Subject}, func(*answer) {
		if then != nil {
			then()
		}
	})
	f.wire = nil
}

// serve passes on records from now on.
func (f *feed) serve(a *answer, conflate time.Duration) {
	f.at, f.conflate, f.live = normal(a.At), conflate, false
	f.start() // for subscriptions that were added in the meantime
}

// stop ignores records from now on. With State it keeps the vector and the state.
func (f *feed) stop() {
	if f.keys != nil {
		f.live = false
		clear(f.keys.loads)
		return
	}
	if f.at != nil {
		for s := range f.readers {
			s.passed(f.at)
			// The next sub brings the waiting records again, or newer ones, which they must not follow.
			s.pace.forget()
		}
	}
	f.at = nil
}

// askAll asks the server again for each subscription, because the shared one could not continue,
// for example after records were lost. So each subscription learns what that means for it.
func (f *feed) askAll(a *answer) {
	for s := range f.readers {
		s.placed = false
	}
	if a.Op == "subbed" {
		f.start()
		return
	}
	f.startIn(cmp.Or(a.retry(), time.Second))
}

func (f *feed) startIn(wait time.Duration) {
	f.timer = time.AfterFunc(wait, func() {
		f.c.mu.Lock()
		defer f.c.mu.Unlock()
		f.timer = nil
		f.start()
	})
}

func (f *feed) earliest() *Vector {
	least := Vector{}
	for s := range f.readers {
		for _, p := range s.vector {
			if at, ok := least.At(p.Partition); !ok || at.After(p) {
				least.set(p)
			}
		}
	}
	return &least
}

// serves reports whether records from this vector on are enough for all subscriptions.
func (f *feed) serves(from Vector) bool {
	for s := range f.readers {
		if !s.placed {
			return false
		}
		for _, p := range s.vector {
			if begins, ok := from.At(p.Partition); !ok || begins.After(p) {
				return false
			}
		}
	}
	return true
}

// close ends the feed. Its subscriptions belong to other feeds now.
func (f *feed) close() {
	f.stop()
	f.over = true
	f.stopTimer()
	if f.c.conn != nil {
		f.unsub(f.c.conn, nil)
	}
}

func (f *feed) stopTimer() {
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
}

// disconnected resets the state that depends on the connection.
func (f *feed) disconnected() {
	f.stop()
	f.stopTimer()
	f.wire, f.asking = nil, false
}

func (f *feed) record(r *Record) {
	if f.keys != nil {
		f.keys.record(r)
		return
	}
	if f.at == nil {
		return
	}
	at, known := f.at.At(r.Position.Partition)
	if known && !r.Position.After(at) {
		return // repeated
	}
	whose := f.c.readersOf(r.Subject)
	if known && r.Prev != nil && r.Prev.After(at) && f.conflate == 0 && f.want.filter == "" {
		if f.hole == nil || *f.hole != r.Position {
			// A record before this one was never received. Subscribing again from the vector brings
			// it, or shows that it is lost.
			f.hole = &r.Position
			f.c.cfg.Log.Warn("a record was missed: subscribing again", "subject", f.subject, "at", at.String(), "got", r.Position.String())
			f.stop()
			f.start()
			return
		}
		for _, s := range whose {
			s.missed(at, *r.Prev)
		}
	}
	for i, s := range whose {
		had, known := s.vector.At(r.Position.Partition)
		if s.feed != f || !s.placed || known && !r.Position.After(had) {
			continue
		}
		own := r
		if i > 0 { // a copy, so that one reader's changes to its record do not affect the others
			own = r.copy()
		}
		s.record(own)
	}
	if f.at != nil {
		f.at.set(r.Position)
	}
	f.hole = nil
}

// caughtUp handles a live op, or an at op, which the server sends if it has sent no record for a
// while. at says how far the server is, including records that are not for this feed. The feed may
// already be further.
func (f *feed) caughtUp(at Vector, live bool) {
	if f.keys != nil {
		f.keys.caughtUp(at, live)
		return
	}
	if f.at == nil {
		return
	}
	f.reached(at)
	f.live = f.live || live
	for s := range f.readers {
		s.passed(f.at)
		s.caughtUp()
	}
}

// reached moves the feed's vector to the positions that are later.
func (f *feed) reached(at Vector) {
	for _, p := range at {
		if was, known := f.at.At(p.Partition); !known || p.After(was) {
			f.at.set(p)
		}
	}
}

// gap handles a gap in the stream. Its vector may have only the partitions with a gap.
func (f *feed) gap(a *answer) {
	if f.at == nil {
		return
	}
	for s := range f.readers {
		s.gap(a)
	}
	for _, p := range a.At {
		if f.at != nil {
			f.at.set(p)
		}
	}
}

// unsubbed is called when the server has ended the subscription. The remaining subscriptions may
// still be allowed on their own.
func (f *feed) unsubbed(a *answer) {
	if (a.Reason == "state" || a.RetryMS > 0) && f.asking {
		return // it is about the last sub: the new one has no answer yet
	}
	f.wire = nil
	f.interruptFreshness()
	f.stop()
	if a.RetryMS > 0 {
		f.interrupt(a.retry())
		return
	}
	if a.Reason == "state" { // the answer to the next sub says why the server cannot continue
		f.start()
		return
	}
	for s := range f.readers {
		s.placed = false
	}
	for s := range f.readers {
		if s.subject == f.subject || a.Reason == "topic_gone" {
			s.refuse(a.Reason, &UnsubscribedError{Subject: s.subject, Reason: a.Reason})
		}
	}
	f.start()
}

// interrupt subscribes again after a while, from the same vectors, because the node cannot decide on the
// permission now.
func (f *feed) interrupt(wait time.Duration) {
	if f.c.conn == nil {
		return
	}
	f.c.node = f.c.conn.node // Resumed names it as the previous one
	for s := range f.readers {
		s.disconnected()
	}
	f.stopTimer()
	f.startIn(wait)
}

// feedOf returns the feed that serves a subject. mu is held.
func (c *Client) feedOf(subject string) *feed {
	if f := c.feeds[subject]; f != nil {
		return f
	}
	for pattern := range patternsOver(subject) {
		if f := c.feeds[pattern]; f != nil {
			return f
		}
	}
	return nil
}

// readersOf returns the subscriptions that receive records of a subject. mu is held.
func (c *Client) readersOf(subject string) []*Subscription {
	all := slices.Clone(c.served[subject])
	for pattern := range patternsOver(subject) {
		all = append(all, c.served[pattern]...)
	}
	return all
}

// join adds a subscription to the feed that covers it. If there is none, it creates a feed, which
// takes over the subscriptions that it covers. mu is held.
func (c *Client) join(s *Subscription) {
	c.served[s.subject] = append(c.served[s.subject], s)
	c.place(s).start()
}

func (c *Client) place(s *Subscription) *feed {
	f := c.feedOf(s.subject)
	if f == nil {
		f = &feed{c: c, subject: s.subject, want: s.want, readers: map[*Subscription]struct{}{}}
		if s.want.state {
			f.keys = &keys{f: f, all: map[string]newest{}, coming: map[string]newest{}, loads: map[*pageLoad]struct{}{}}
		}
		if c.under[s.subject] > 0 {
			for subject, other := range c.feeds {
				if !covers(s.subject, subject) {
					continue
				}
				c.drop(other)
				for reader := range other.readers {
					f.enter(reader)
				}
			}
		}
		c.feeds[s.subject] = f
		for pattern := range patternsOver(s.subject) {
			c.under[pattern]++
		}
	}
	f.enter(s)
	return f
}

func (f *feed) enter(s *Subscription) {
	s.feed = f
	f.readers[s] = struct{}{}
}

// leave removes a subscription from its feed. If the feed had its subject only because of this
// subscription, the others get feeds of their own. mu is held.
func (c *Client) leave(s *Subscription) {
	f := s.feed
	if f == nil {
		return
	}
	if f.at != nil {
		s.passed(f.at)
	}
	delete(f.readers, s)
	s.feed = nil
	same := slices.DeleteFunc(c.served[s.subject], func(o *Subscription) bool { return o == s })
	if c.served[s.subject] = same; len(same) == 0 {
		delete(c.served, s.subject)
	}
	if len(same) > 0 || f.subject != s.subject {
		f.start()
		return
	}
	c.drop(f)
	into := map[*feed]struct{}{}
	for other := range f.readers {
		into[c.place(other)] = struct{}{}
	}
	for f := range into {
		f.start() // a feed that another has taken over has ended, and start does nothing
	}
}

func (c *Client) drop(f *feed) {
	f.close()
	delete(c.feeds, f.subject)
	for pattern := range patternsOver(f.subject) {
		if c.under[pattern]--; c.under[pattern] == 0 {
			delete(c.under, pattern)
		}
	}
}

// covers reports whether a pattern covers a subject or a pattern.
func covers(pattern, subject string) bool {
	for over := range patternsOver(subject) {
		if over == pattern {
			return true
		}
	}
	return strings.HasSuffix(pattern, "/*") && subject == pattern
}
