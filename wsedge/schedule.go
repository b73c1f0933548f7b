package wsedge

import (
	"container/heap"
	"slices"
	"sync"
	"sync/atomic"
)

// A schedule says when the sweep visits each session: twice in a heartbeat interval. Sessions are in batches,
// and the batches' times are spread evenly over the interval. So clients that connect together, or get a record
// together, do not get their heartbeats together, and a record waits for the heartbeats of one batch at most.
//
// It reads no clock. Times are in milliseconds. Any goroutine may use it.
//
// Rejected: a timing wheel. Its slots grow with the number of sessions, and it ticks as often for a few of them.
type schedule struct {
	half int64 // of the heartbeat interval; set once

	mu    sync.Mutex
	queue batchQueue
	open  []*batch // those with room
	made  uint32   // how many batches there are
}

// batchSize keeps the writes of a batch below a millisecond, and lets many of them share a wake-up.
const batchSize = 32

// A batch is the sessions that the sweep visits together.
type batch struct {
	reading atomic.Int32 // how many of them are in the middle of a message

	// Guarded by schedule.mu.
	sessions []*session
	phase    int64 // the time of one of its main visits
	next     int64 // the time of its next visit
	queued   bool
}

// add gives a session a batch.
func (sc *schedule) add(s *session, now int64) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if len(sc.open) == 0 {
		// Multiples of the golden ratio are spread evenly for any number of batches.
		const golden = 0x9E3779B9
		sc.made++
		sc.open = append(sc.open, &batch{phase: now - int64(float64(sc.made*golden)/(1<<32)*float64(2*sc.half))})
	}
	b := sc.open[len(sc.open)-1]
	s.batch, b.sessions = b, append(b.sessions, s)
	if len(b.sessions) == batchSize {
		sc.open = sc.open[:len(sc.open)-1]
	}
	if !b.queued {
		b.queued, b.next = true, sc.visitAfter(b, now)
		heap.Push(&sc.queue, b)
	}
}

// remove takes a session out of its batch, if it is in one.
func (sc *schedule) remove(s *session) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	b := s.batch
	if b == nil || !slices.Contains(b.sessions, s) {
		return
	}
	if len(b.sessions) == batchSize {
		sc.open = append(sc.open, b)
	}
	b.sessions = slices.DeleteFunc(b.sessions, func(other *session) bool { return other == s })
}

// visitAfter returns the time of a batch's first visit after now. A batch keeps its phase when the sweep is late.
func (sc *schedule) visitAfter(b *batch, now int64) int64 {
	return now + sc.half - (now-b.phase)%sc.half
}

// due appends the sessions of one batch whose visit is due. Every second visit of a batch is a main one.
func (sc *schedule) due(dst []*session, now int64) (_ []*session, main bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for len(sc.queue) > 0 && sc.queue[0].next <= now {
		b := sc.queue[0]
		if len(b.sessions) == 0 {
			b.queued = false
			heap.Pop(&sc.queue)
			continue
		}
		b.next = sc.visitAfter(b, now)
		heap.Fix(&sc.queue, 0)
		return append(dst, b.sessions...), (now-b.phase)/sc.half%2 == 0
	}
	return dst, false
}

// next returns the time of the next visit, or latest if that is earlier.
func (sc *schedule) next(latest int64) int64 {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if len(sc.queue) == 0 {
		return latest
	}
	return min(sc.queue[0].next, latest)
}

// reading returns the sessions that are in the middle of a message.
func (sc *schedule) reading() (found []*session) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, b := range sc.queue {
		if b.reading.Load() == 0 {
			continue
		}
		for _, s := range b.sessions {
			if s.frameSince.Load() != 0 {
				found = append(found, s)
			}
		}
	}
	return found
}

// A batchQueue is a heap with the batch of the next visit first.
type batchQueue []*batch

func (q batchQueue) Len() int           { return len(q) }
func (q batchQueue) Less(i, j int) bool { return q[i].next < q[j].next }
func (q batchQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *batchQueue) Push(b any)        { *q = append(*q, b.(*batch)) }

func (q *batchQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
