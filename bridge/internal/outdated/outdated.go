// Package outdated tells the edge of keys whose readers must subscribe again. An index cannot do that
// at once, because the edge's locks come before those of partitions.
package outdated

import (
	"context"
	"maps"
	"sync"
)

// A Queue has the keys that the edge has yet to be told of. Any goroutine may use it.
type Queue struct {
	// Listener gets keys of a topic; nil keys: all. If it is set, then before anything else is called.
	Listener func(topic string, keys [][]byte)

	wake chan struct{}

	mu      sync.Mutex
	waiting map[string][][]byte // by topic; nil: all its keys
}

// maxKeys is how many keys of a topic may wait. With more, all count as outdated.
const maxKeys = 4096

// NewQueue returns an empty queue.
func NewQueue() *Queue {
	return &Queue{wake: make(chan struct{}, 1), waiting: make(map[string][][]byte)}
}

// Add queues keys of a topic; nil: all. They must not change.
func (q *Queue) Add(topic string, keys [][]byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if before, some := q.waiting[topic]; keys != nil && (!some || before != nil) && len(before) < maxKeys {
		q.waiting[topic] = append(before, keys...)
	} else {
		q.waiting[topic] = nil
	}
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// Tell is Add for a caller that holds no lock and can wait.
func (q *Queue) Tell(topic string, keys [][]byte) {
	if q.Listener != nil {
		q.Listener(topic, keys)
	}
}

// Run passes on what is added, until ctx ends.
func (q *Queue) Run(ctx context.Context) {
	for {
		select {
		case <-q.wake:
		case <-ctx.Done():
			return
		}
		q.mu.Lock()
		all := maps.Clone(q.waiting)
		clear(q.waiting)
		q.mu.Unlock()
		for topic, keys := range all {
			if ctx.Err() == nil { // else the tables have ended because the node stops
				q.Tell(topic, keys)
			}
		}
	}
}
