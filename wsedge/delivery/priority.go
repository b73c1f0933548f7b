package delivery

import (
	"container/heap"
	"context"
	"sync"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// maxNormalWaiters is how many waiters a user may have in the normal queue. Further ones go to the overflow
// queue.
const maxNormalWaiters = 16

// A prioritySemaphore grants permits in order of priority. While the normal queue has waiters, the overflow
// queue gets at most every second permit, so a user who floods the node cannot starve the others.
type prioritySemaphore struct {
	mu               sync.Mutex
	free             int
	normal, overflow waiterHeap
	waiters          map[rights.User]int
	overflowWentLast bool
}

type waiter struct {
	priority int64 // a time by mono.Now; the earliest goes first
	index    int   // the index in the heap; negative once the permit is granted
	granted  chan struct{}
}

type waiterHeap []*waiter

func (w waiterHeap) Len() int           { return len(w) }
func (w waiterHeap) Less(i, j int) bool { return w[i].priority < w[j].priority }
func (w waiterHeap) Swap(i, j int)      { w[i], w[j] = w[j], w[i]; w[i].index, w[j].index = i, j }
func (w *waiterHeap) Push(x any)        { x.(*waiter).index, *w = len(*w), append(*w, x.(*waiter)) }
func (w *waiterHeap) Pop() any {
	n := len(*w) - 1
	last := (*w)[n]
	(*w)[n], *w, last.index = nil, (*w)[:n], -1
	return last
}

// acquire waits for a permit. If it returns nil, the caller must call release.
func (q *prioritySemaphore) acquire(ctx context.Context, who rights.User, priority int64) error {
	q.mu.Lock()
	if q.free > 0 {
		q.free--
		q.mu.Unlock()
		return nil
	}
	if q.waiters == nil {
		q.waiters = make(map[rights.User]int)
	}
	w, in := &waiter{priority: priority, granted: make(chan struct{})}, &q.normal
	if q.waiters[who]++; q.waiters[who] > maxNormalWaiters {
		in = &q.overflow
	}
	heap.Push(in, w)
	q.mu.Unlock()
	var err error
	select {
	case <-w.granted:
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
		q.release()
	}
	return err
}

func (q *prioritySemaphore) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.overflowWentLast = len(q.overflow) > 0 && (len(q.normal) == 0 || !q.overflowWentLast && q.overflow[0].priority < q.normal[0].priority)
	switch {
	case q.overflowWentLast:
		close(heap.Pop(&q.overflow).(*waiter).granted)
	case len(q.normal) > 0:
		close(heap.Pop(&q.normal).(*waiter).granted)
	default:
		q.free++
	}
}
