package tidewire

import (
	"errors"
	"slices"
	"time"
)

const (
	// limitDoublesAfter is the time without a refusal after which twice as many replies are watched.
	limitDoublesAfter = 30 * time.Second
	// refusalBurst is how long refusals may still be on their way after the number of watches was halved.
	refusalBurst = time.Second
	fewWatches   = 8
)

var (
	errNoSubscription = &Error{Code: CodeLimit, Message: "cannot read the reply in its time: the limit of subscriptions or connections is reached"}
	// errYielded ends a watch before its time, so that it says nothing about the reply.
	errYielded = errors.New("the watch has given up its subscription")
)

// watchLimit says how many replies may be watched at a time. A node does not tell the user's quota of subscriptions,
// which the application and other devices use too. So the number halves at a refusal, and doubles again while there
// is none.
type watchLimit struct {
	reduced               int // It is 0 until the first refusal.
	refusedAt, burstUntil time.Time
}

func (l *watchLimit) size() int {
	if l.reduced == 0 {
		return maxWatches
	}
	return min(maxWatches, l.reduced<<min(6, time.Since(l.refusedAt)/limitDoublesAfter))
}

// reduce notes a refusal while requests use so many subscriptions. It reports whether they have none to give up.
func (l *watchLimit) reduce(used int) bool {
	if used == 0 || time.Now().Before(l.burstUntil) {
		return false
	}
	l.reduced, l.refusedAt = max(1, used/2), time.Now()
	if used > 1 {
		l.burstUntil = l.refusedAt.Add(refusalBurst)
	}
	return used == 1
}

// limited frees subscriptions, because the cluster has refused one to a subject with CodeLimit, and ends the
// requests for which none was free in their time. Client.mu may be held.
func (q *watchQueue) limited(subject string, isTemporary bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	isCheck := q.limitCheck(subject)
	var live, others []*watcher
	for _, w := range q.active {
		switch {
		case w.isYielding:
		case w.endTurn != nil:
			live = append(live, w)
		default:
			others = append(others, w)
		}
	}
	active := slices.Concat(live, others)
	isOwn := slices.ContainsFunc(active, func(w *watcher) bool { return w.reply == subject })
	if !isTemporary && !isOwn && !isCheck && len(active) <= fewWatches {
		return // A final refusal may be about a list that is too long, which no free subscription helps.
	}
	used := len(active)
	if q.stopNewReplies != nil {
		used++
	}
	if q.limit.reduce(used) && isOwn {
		for _, w := range q.all {
			if !w.until.IsZero() && !time.Now().Before(w.until) {
				w.fail(errNoSubscription)
			}
		}
	}
	for _, w := range active[min(len(active), q.limit.size()):] {
		w.isYielding, w.isUrgent = true, true
		if w.yield != nil {
			w.yield()
		}
	}
	q.schedule()
}

// limitCheck reports whether a refusal is that of the check before sending, and ends the requests that have waited
// for it as long as they would for their reply. mu is held.
func (q *watchQueue) limitCheck(subject string) bool {
	if !slices.ContainsFunc(q.unchecked, func(r *call) bool { return r.reply == subject }) {
		return false
	}
	for _, r := range q.unchecked {
		if r.limitedSince.IsZero() {
			r.limitedSince = time.Now()
		}
		if time.Since(r.limitedSince) >= r.replyWithin {
			r.cancel(errNoSubscription)
		}
	}
	return true
}

// awaitCheck registers a request that waits for the check, until the result is called.
func (q *watchQueue) awaitCheck(r *call) (done func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unchecked = append(q.unchecked, r)
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.unchecked = slices.DeleteFunc(q.unchecked, func(other *call) bool { return other == r })
	}
}

// connectionLimited handles an extra connection that the user's quota does not allow, as if its subscriptions had
// been refused.
func (c *Client) connectionLimited() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.subs {
		if c.isExtra && s.opts.State {
			c.requests.watches.limited(s.subject, false)
		}
	}
}
