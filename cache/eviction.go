package cache

import "container/heap"

// Eviction frees whole segments while the store is over its budget. The segment whose newest record
// is the oldest in all logs goes first. The goroutine that appended evicts, after it has published
// its records and released its locks. It may wait until another log's batch is encoded, but no
// reader of a third log waits.

// evictionQueue is a heap of the logs that are not empty, ordered by the age of their first
// segment. The age is noted when a log is added, and a log's first segment only gets newer. So the
// log at the top is checked, and moved down if its age has changed. That way an append never
// updates the queue.
type evictionQueue []queuedLog

type queuedLog struct {
	log    *Log
	oldest int64
}

func (q evictionQueue) Len() int           { return len(q) }
func (q evictionQueue) Less(i, j int) bool { return q[i].oldest < q[j].oldest }
func (q evictionQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].log.queuePlace, q[j].log.queuePlace = i+1, j+1
}
func (q *evictionQueue) Push(x any) {
	*q = append(*q, x.(queuedLog))
	x.(queuedLog).log.queuePlace = len(*q)
}
func (q *evictionQueue) Pop() any {
	old := *q
	last := old[len(old)-1]
	last.log.queuePlace = 0
	old[len(old)-1] = queuedLog{}
	*q = old[:len(old)-1]
	return last
}

// enqueue adds a log that was empty and has entries now.
func (s *Store) enqueue(l *Log) {
	s.evict.Lock()
	defer s.evict.Unlock()
	s.push(l)
}

func (s *Store) push(l *Log) {
	switch oldest := l.oldest.Load(); {
	case oldest == noOldest:
	case l.queuePlace == 0:
		heap.Push(&s.queue, queuedLog{l, oldest})
	default: // the log was emptied and filled again, as after Reset: its records may be older
		s.queue[l.queuePlace-1].oldest = oldest
		heap.Fix(&s.queue, l.queuePlace-1)
	}
}

// dequeue removes a dropped log.
func (s *Store) dequeue(l *Log) {
	s.evict.Lock()
	defer s.evict.Unlock()
	if l.queuePlace != 0 {
		heap.Remove(&s.queue, l.queuePlace-1)
	}
}

// oldestLog returns the log at the top of the queue, or nil if all logs are empty.
func (s *Store) oldestLog() *Log {
	for len(s.queue) > 0 {
		top := &s.queue[0]
		switch oldest := top.log.oldest.Load(); {
		case oldest == noOldest:
			heap.Pop(&s.queue)
		case oldest != top.oldest:
			top.oldest = oldest
			heap.Fix(&s.queue, 0)
		default:
			return top.log
		}
	}
	return nil
}

// evictFor restores the budget. It evicts the entries of log mine from index keep on only if
// nothing else is left. mine may be nil.
func (s *Store) evictFor(mine *Log, keep Index) {
	if s.Room() >= 0 {
		return
	}
	s.evict.Lock()
	defer s.evict.Unlock()
	spared := false
	for s.Room() < 0 {
		l := s.oldestLog()
		if l == nil {
			break
		}
		limit := noLimit
		if l == mine {
			limit = keep
		}
		if l.evictOldest(limit) {
			continue
		}
		// The rest of this log was just appended: evict from the others first.
		if l == mine {
			spared = true
			heap.Pop(&s.queue)
		}
	}
	if !spared {
		return
	}
	for s.Room() < 0 && mine.evictOldest(noLimit) {
	}
	s.push(mine)
}

const noLimit = ^Index(0)

// evictOldest drops the oldest segment if that ends at or before limit, and reports whether it did.
func (l *Log) evictOldest(limit Index) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segs) == 0 || l.segs[0].end() > limit {
		return false
	}
	l.store.evictedUpTo.Store(max(l.store.evictedUpTo.Load(), l.segs[0].newest))
	l.store.evicted.Add(l.dropSegment())
	l.finishDrop()
	return true
}
