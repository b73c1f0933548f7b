package fetchqueue

import (
	"container/heap"

	"github.com/tidewire/tidewire/internal/sched"
)

// A class is a kind of fetch that has a share of its own.
type class uint8

const (
	search   class = iota // Searches have a deadline, so they would never get past a backlog of resumes.
	short                 // These are the fetches of other short requests.
	scan                  // These are the large fetches of short requests, behind each of which small ones would wait for the rate.
	long                  // See ShortFetches.
	backfill              // The backfill of the key index ends the scans that it competes with.
	internal              // The node reads for itself, as for its cache, its states or deduplication.
	tail                  // These fetches wait at the end of a log, and would keep the places of others idle.
	classes
)

// keepsPlace reports whether all fetches of a request have the place of its first one. Other classes are bulk reads.
func (c class) keepsPlace() bool { return c <= scan }

// isLimited reports whether the node's permits and rate apply.
func (c class) isLimited() bool { return c <= backfill }

// userBurst is how many of a user's requests may begin in a row before the others go to the end of the queue. An app's
// screen seldom has more subscriptions.
const userBurst = 16

// A flow is the fetches of one class that wait for one broker.
type flow struct {
	broker *broker
	class  class
	// used is the virtual time of start-time fair queueing, in bytes. The flow with the lowest one is next.
	used      int64
	lastBytes map[bool]int // The last answer had so many bytes, for a small fetch and for a large one.
	running   int          // So many of its fetches have a place.

	burst burst

	users    map[sched.User]*userQueue
	order    rankHeap[*userQueue]
	lastUser sched.User // The last fetch that has started was this user's.
}

// A userQueue is one user's part of a flow. It is never empty, and has the rank of its first ticket.
type userQueue struct {
	ranked
	user    sched.User
	tickets rankHeap[*Ticket]
	begun   int   // So many requests have begun.
	floor   int64 // No request that has yet to begin ranks before this time.
}

func (f *flow) add(t *Ticket) {
	q := f.users[t.user]
	isNew := q == nil
	if isNew {
		q = &userQueue{user: t.user}
		f.users[t.user] = q
	}
	heap.Push(&q.tickets, t)
	if isNew {
		heap.Push(&f.order, q)
	}
	f.rerank(q)
}

func (f *flow) remove(t *Ticket) {
	q := f.users[t.user]
	heap.Remove(&q.tickets, t.index)
	if len(q.tickets) > 0 {
		f.rerank(q)
		return
	}
	heap.Remove(&f.order, q.index)
	delete(f.users, q.user)
}

func (f *flow) rerank(q *userQueue) {
	first := q.tickets[0]
	q.rank = first.rank
	if first.isUnderWay() {
		q.rank.time = first.request.rankTime
	} else {
		q.rank.time = max(q.rank.time, q.floor)
	}
	heap.Fix(&f.order, q.index)
}

// next returns the queue whose first ticket is next, or nil if no user may start a fetch.
func (f *flow) next(mayStart func(sched.User) bool) (next *userQueue) {
	// While a permit is free, at most one user holds half of them. So with the last user two are passed over at most,
	// and the three lowest ranks of a binary heap are within its first seven elements.
	var again *userQueue
	for _, q := range f.order[:min(7, len(f.order))] {
		switch {
		case !mayStart(q.user):
		case q.user == f.lastUser:
			again = q
		case next == nil || q.rank.isBefore(next.rank):
			next = q
		}
	}
	if next == nil {
		return again
	}
	return next
}

// take removes the first ticket of a queue, whose fetch starts now.
func (f *flow) take(q *userQueue, now int64) *Ticket {
	t := q.tickets[0]
	if !t.isUnderWay() {
		t.request.begin(q.rank.time, now)
		f.burst.promised += t.request.expected
		q.begun++
		if q.begun%userBurst == 0 {
			q.floor = now
		}
	}
	f.lastUser = q.user
	f.remove(t)
	return t
}

// A rank is a place in a queue. The serial number decides between equal times.
type rank struct{ time, serial int64 }

func (r rank) isBefore(other rank) bool {
	return r.time < other.time || r.time == other.time && r.serial < other.serial
}

// ranked is embedded in the elements of a rankHeap.
type ranked struct {
	rank  rank
	index int
}

func (r *ranked) position() *ranked { return r }

// A rankHeap implements heap.Interface, with the lowest rank first.
type rankHeap[T interface{ position() *ranked }] []T

func (h rankHeap[T]) Len() int           { return len(h) }
func (h rankHeap[T]) Less(i, k int) bool { return h[i].position().rank.isBefore(h[k].position().rank) }

func (h rankHeap[T]) Swap(i, k int) {
	h[i], h[k] = h[k], h[i]
	h[i].position().index, h[k].position().index = i, k
}

func (h *rankHeap[T]) Push(element any) {
	element.(T).position().index = len(*h)
	*h = append(*h, element.(T))
}

func (h *rankHeap[T]) Pop() any {
	all := *h
	last := all[len(all)-1]
	clear(all[len(all)-1:])
	*h = all[:len(all)-1]
	return last
}
