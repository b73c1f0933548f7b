package tidewire

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// maxWatches is how many replies are watched at a time, unless watchLimit allows fewer.
	maxWatches = 64
	// watchTurn is how long a live watch keeps its place while other requests wait for one.
	watchTurn = 5 * time.Second
)

// watchQueue shares the limited number of watches among the requests that wait for a reply. They take turns, and
// an urgent one takes the place of the oldest live watch at once.
//
// While there are too many, one more subscription, to all new replies of the user, tells which are urgent. It only
// saves time: if the cluster refuses it, each request still gets its turn.
type watchQueue struct {
	mu             sync.Mutex
	all            []*watcher
	active         []*watcher // The oldest is first.
	urgent         []*watcher // The newest is last and goes first, so that it need not wait for all old ones.
	others         []*watcher // The one that has waited longest is first.
	stopNewReplies context.CancelFunc
	limit          watchLimit
	unchecked      []*call // These requests wait for the check whether replies can be read.
	endCheck       func()  // It ends the watch of that check, which a live watch makes needless.
}

// watcher is a request in the queue. The queue's mutex guards the fields after granted.
type watcher struct {
	c       *Client
	reply   string
	fail    func(error)   // It ends the request.
	granted chan struct{} // It has one slot.

	isUrgent   bool      // The reply may have come since the last turn began, or there was none yet.
	endTurn    func()    // It is set while the watch is live.
	isYielding bool      // Its watch has been told to end.
	yield      func()    // It ends the watch, live or not.
	until      time.Time // This is the request's deadline.
}

func (q *watchQueue) join(c *Client, reply string, fail func(error)) *watcher {
	w := &watcher{c: c, reply: reply, fail: fail, granted: make(chan struct{}, 1), isUrgent: true}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.all = append(q.all, w)
	return w
}

func (q *watchQueue) leave(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, list := range []*[]*watcher{&q.all, &q.active, &q.urgent, &q.others} {
		removeWatcher(list, w)
	}
	q.schedule()
}

// awaitTurn waits until w may watch. It becomes urgent at the request's deadline.
func (q *watchQueue) awaitTurn(ctx context.Context, w *watcher, until time.Time) error {
	q.mu.Lock()
	w.until = until
	if w.isUrgent {
		q.urgent = append(q.urgent, w)
	} else {
		q.others = append(q.others, w)
	}
	q.schedule()
	q.mu.Unlock()
	deadline := time.NewTimer(time.Until(until))
	defer deadline.Stop()
	for {
		select {
		case <-w.granted:
			return nil
		case <-deadline.C:
			q.markUrgent(func(other *watcher) bool { return other == w })
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// began says that w is about to subscribe, and how to end that. w is nil for a check.
func (q *watchQueue) began(w *watcher, yield func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case w == nil:
		q.endCheck = yield
	case w.isYielding:
		yield()
	default:
		w.yield = yield
	}
}

// becameLive says that the watch of w has loaded its state, so endTurn may be called from now on.
func (q *watchQueue) becameLive(w *watcher, endTurn func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.endTurn = endTurn
	if q.endCheck != nil {
		q.endCheck()
		q.endCheck = nil
	}
	q.schedule()
}

func (q *watchQueue) release(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.endTurn, w.yield, w.isYielding = nil, nil, false
	removeWatcher(&q.active, w)
	q.schedule()
}

func (q *watchQueue) hasWaiting() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.urgent)+len(q.others) > 0
}

func (q *watchQueue) markUrgent(matches func(*watcher) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.all {
		if !matches(w) {
			continue
		}
		w.isUrgent = true
		if removeWatcher(&q.others, w) || removeWatcher(&q.urgent, w) {
			q.urgent = append(q.urgent, w)
		}
	}
	q.schedule()
}

// schedule fills the free places, and frees one for each urgent request that is left. mu is held.
func (q *watchQueue) schedule() {
	size := q.limit.size()
	// The subscription needs a connection of its own, so it is not closed as soon as all requests fit again. It must
	// not take the last place from the watches.
	if q.stopNewReplies != nil && (len(q.all) <= size/2 || size == 1) {
		q.stopNewReplies()
		q.stopNewReplies = nil
	}
	for len(q.active) < size && len(q.urgent)+len(q.others) > 0 {
		var w *watcher
		if last := len(q.urgent) - 1; last >= 0 {
			w = q.urgent[last]
			q.urgent = slices.Delete(q.urgent, last, last+1)
		} else {
			w = q.others[0]
			q.others = slices.Delete(q.others, 0, 1)
		}
		w.isUrgent = false
		q.active = append(q.active, w)
		w.granted <- struct{}{}
	}
	needed := len(q.urgent)
	for _, w := range q.active {
		if w.isYielding {
			needed--
		}
	}
	for _, w := range q.active {
		if w.endTurn == nil {
			continue
		}
		// A watch exists by now, so this subscription is the one that gets the additional connection.
		if len(q.all) > size && size > 1 && q.stopNewReplies == nil {
			ctx, cancel := context.WithCancel(w.c.ctx)
			q.stopNewReplies = cancel
			go q.followNewReplies(ctx, w.c)
		}
		if needed > 0 && !w.isYielding {
			needed--
			w.isYielding = true
			w.endTurn()
		}
	}
}

// followNewReplies marks each request whose reply may have come, until ctx ends or the cluster refuses.
func (q *watchQueue) followNewReplies(ctx context.Context, c *Client) {
	sub, err := c.Subscribe(ctx, c.cfg.Replies+"/*", SubOptions{})
	if err != nil {
		return
	}
	defer sub.Close()
	for item := range sub.All(ctx) {
		switch item := item.(type) {
		case *Record:
			q.markUrgent(func(w *watcher) bool { return w.reply == item.Subject })
		case *Live, *Gap:
			q.markUrgent(func(*watcher) bool { return true })
		}
	}
}

// removeWatcher reports whether w was in the list.
func removeWatcher(list *[]*watcher, w *watcher) bool {
	i := slices.Index(*list, w)
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}
