package delivery

import (
	"container/heap"
	"context"
	"sync"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// fewWaiters is how many waiters a user may have before the next ones count as a flood.
const fewWaiters = 16

// A placeQueue gives turns in the order of their places. But floods get at most every second one
// while others wait, so no user keeps the others from their lists.
type placeQueue struct {
	mu             sync.Mutex
	free           int
	usual, floods  listWaiters
	waiters        map[rights.User]int
	floodHadItLast bool
}

type listWaiter struct {
	place int64 // a time, by mono.Now: the earliest is next
	index int   // in the heap; negative: it has got its turn
	turn  chan struct{}
}

type listWaiters []*listWaiter

func (w listWaiters) Len() int           { return len(w) }
func (w listWaiters) Less(i, j int) bool { return w[i].place < w[j].place }
func (w listWaiters) Swap(i, j int)      { w[i], w[j] = w[j], w[i]; w[i].index, w[j].index = i, j }
func (w *listWaiters) Push(x any)        { x.(*listWaiter).index, *w = len(*w), append(*w, x.(*listWaiter)) }
func (w *listWaiters) Pop() any {
	n := len(*w) - 1
	last := (*w)[n]
	(*w)[n], *w, last.index = nil, (*w)[:n], -1
	return last
}

// take waits for a turn. After nil, give must follow.
func (q *placeQueue) take(ctx context.Context, who rights.User, place int64) error {
	q.mu.Lock()
	if q.free > 0 {
		q.free--
		q.mu.Unlock()
		return nil
	}
	if q.waiters == nil {
		q.waiters = make(map[rights.User]int)
	}
	w, in := &listWaiter{place: place, turn: make(chan struct{})}, &q.usual
	if q.waiters[who]++; q.waiters[who] > fewWaiters {
		in = &q.floods
	}
	heap.Push(in, w)
	q.mu.Unlock()
	var err error
	select {
	case <-w.turn:
	case <-ctx.Done():
		err = ctx.Err()
	}
	q.mu.Lock()
	got := w.index < 0
	if !got {
		heap.Remove(in, w.index)
	}
	if q.waiters[who]--; q.waiters[who] == 0 {
		delete(q.waiters, who)
	}
	q.mu.Unlock()
	if got && err != nil {
		q.give()
	}
	return err
}

func (q *placeQueue) give() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.floodHadItLast = len(q.floods) > 0 && (len(q.usual) == 0 || !q.floodHadItLast && q.floods[0].place < q.usual[0].place)
	switch {
	case q.floodHadItLast:
		close(heap.Pop(&q.floods).(*listWaiter).turn)
	case len(q.usual) > 0:
		close(heap.Pop(&q.usual).(*listWaiter).turn)
	default:
		q.free++
	}
}
