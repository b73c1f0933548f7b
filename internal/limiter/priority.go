package limiter

import (
	"container/heap"
	"context"
	"sync"
)

// maxNormalWaiters is how many waiters a user may have in the normal queue. Further ones go to the overflow
// queue.
const maxNormalWaiters = 16

// A PrioritySemaphore grants permits in order of priority. While the normal queue has waiters, the overflow
// queue gets at most every second permit, so a user who floods the node cannot starve the others.
type PrioritySemaphore[User comparable] struct {
	mu               sync.Mutex
	free             int
	normal, overflow waiterHeap
	waiters          map[User]int
	overflowWentLast bool
}

// NewPrioritySemaphore returns a semaphore with n permits.
func NewPrioritySemaphore[User comparable](n int) *PrioritySemaphore[User] {
	return &PrioritySemaphore[User]{free: n}
}

type waiter struct {
	priority int64 // the lowest goes first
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

// TryAcquire acquires a permit if one is free. If it returns true, the caller must call Release.
func (q *PrioritySemaphore[User]) TryAcquire() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.free == 0 {
		return false
	}
	q.free--
	return true
}

// Acquire waits for a permit. If it returns nil, the caller must call Release.
func (q *PrioritySemaphore[User]) Acquire(ctx context.Context, who User, priority int64) error {
	q.mu.Lock()
	if q.free > 0 {
		q.free--
		q.mu.Unlock()
		return nil
	}
	if q.waiters == nil {
		q.waiters = make(map[User]int)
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
		q.Release()
	}
	return err
}

// Release returns a permit, and grants it to the next waiter.
func (q *PrioritySemaphore[User]) Release() {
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

// Available returns how many permits are free.
func (q *PrioritySemaphore[User]) Available() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.free
}

// WaitingUsers returns how many users are waiting for a permit.
func (q *PrioritySemaphore[User]) WaitingUsers() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiters)
}
