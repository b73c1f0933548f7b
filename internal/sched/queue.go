package sched

import (
	"cmp"
	"container/heap"
	"container/list"
	"net/netip"
	"sync/atomic"
	"time"
)

// A User is for whom work is done. A rights.User converts to it.
type User struct {
	Name string
	Addr netip.Addr
}

// maxNormalWaiters is how many waiters a user may have before further ones go to the overflow queue.
const maxNormalWaiters = 16

// MinClientTimeout is how long every client waits for an answer. One that stops sending earlier may still be reading,
// as a request that is piped into a socket does, and must keep its place.
const MinClientTimeout = time.Second

// A waiter is one goroutine's place in a queue.
type waiter struct {
	user     User
	onExpiry func()
	onGrant  func()        // If it is set, it runs in a new goroutine in place of a signal on granted.
	granted  chan struct{} // It has one slot.
	since    atomic.Int64  // This is when it got its permit, or 0 while it has none.

	// These belong to the queue.
	in      *lane // It is nil unless the waiter is queued.
	index   int
	began   int64
	number  uint64 // It orders those that began at the same time.
	arrival *list.Element
}

// A queue orders the waiters of one class: the oldest is first.
//
// That would not do for new connections. If more arrive than the node can serve before their clients give up, it would
// serve only those that are about to give up, and nobody would get in. If the newest were always first, a steady load
// would starve the others. So the turns alternate between the newest, and the oldest that has waited less than maxFairWait.
type queue struct {
	isForConnections bool

	normal, overflow lane
	overflowWentLast bool
	waiters          map[User]int
	pushed           uint64
}

// maxFairWait leaves enough time for a client that gives up after five seconds.
const maxFairWait = 3 * time.Second

// With more than maxFairWaiters the newest is always first. The clients of such a crowd are often slow themselves, and need
// all their time.
const maxFairWaiters = 1000

func (q *queue) len() int { return q.normal.Len() + q.overflow.Len() }

func (q *queue) push(w *waiter, began int64) {
	if q.waiters == nil {
		q.waiters = make(map[User]int)
		q.normal.isNewestFirst, q.overflow.isNewestFirst = q.isForConnections, q.isForConnections
	}
	q.pushed++
	w.in, w.began, w.number = &q.normal, began, q.pushed
	if q.waiters[w.user] >= maxNormalWaiters {
		w.in = &q.overflow
	}
	q.waiters[w.user]++
	heap.Push(w.in, w)
	if q.isForConnections {
		w.arrival = w.in.recent.PushBack(w)
	}
}

// pop removes the next waiter. The queue must not be empty.
func (q *queue) pop(now int64) *waiter {
	from := &q.normal
	q.overflowWentLast = q.overflow.Len() > 0 && (q.normal.Len() == 0 || !q.overflowWentLast)
	if q.overflowWentLast {
		from = &q.overflow
	}
	w := from.next(now)
	q.remove(w)
	return w
}

// remove reports whether w was still waiting.
func (q *queue) remove(w *waiter) bool {
	if w.in == nil {
		return false
	}
	heap.Remove(w.in, w.index)
	if w.arrival != nil {
		w.in.recent.Remove(w.arrival) // A list ignores an element that it no longer has.
	}
	w.in, w.arrival = nil, nil
	q.waiters[w.user]--
	if q.waiters[w.user] == 0 {
		delete(q.waiters, w.user)
	}
	return true
}

// A lane is the normal or the overflow part of a queue, as a heap.
type lane struct {
	waiters       []*waiter
	isNewestFirst bool
	recent        list.List // With isNewestFirst, these may have waited less than maxFairWait. The oldest is first.
	turns         uint64
}

func (l *lane) next(now int64) *waiter {
	l.turns++
	for l.turns%2 == 0 && l.Len() <= maxFairWaiters && l.recent.Len() > 0 {
		oldest := l.recent.Remove(l.recent.Front()).(*waiter)
		if time.Duration(now-oldest.began) < maxFairWait {
			return oldest
		}
	}
	return l.waiters[0]
}

func (l *lane) Len() int { return len(l.waiters) }

func (l *lane) Less(i, k int) bool {
	a, b := l.waiters[i], l.waiters[k]
	if l.isNewestFirst {
		return a.number > b.number
	}
	return cmp.Or(cmp.Compare(a.began, b.began), cmp.Compare(a.number, b.number)) < 0
}

func (l *lane) Swap(i, k int) {
	l.waiters[i], l.waiters[k] = l.waiters[k], l.waiters[i]
	l.waiters[i].index, l.waiters[k].index = i, k
}

func (l *lane) Push(x any) {
	w := x.(*waiter)
	w.index, l.waiters = len(l.waiters), append(l.waiters, w)
}

func (l *lane) Pop() any {
	last := len(l.waiters) - 1
	w := l.waiters[last]
	l.waiters[last], l.waiters = nil, l.waiters[:last]
	return w
}
