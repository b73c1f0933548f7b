package state

import (
	"context"
	"maps"
	"sync"
)

// An invalidationQueue tells package wsedge of keys whose readers must subscribe again. An index cannot do
// that itself, because a subscriber's lock comes before those of partitions. Any goroutine may use it.
type invalidationQueue struct {
	// listener gets keys of a topic or mapping; nil stands for all its keys. It is set before run, or never.
	listener func(topic string, keys [][]byte)
	wake     chan struct{} // wakes run; one slot

	mu      sync.Mutex
	pending map[string][][]byte // the arguments that the listener has yet to get
}

// maxInvalidatedKeys is how many keys of a topic may wait. With more, all its keys count as outdated.
const maxInvalidatedKeys = 4096

func newInvalidationQueue() *invalidationQueue {
	return &invalidationQueue{wake: make(chan struct{}, 1), pending: make(map[string][][]byte)}
}

// add queues some keys of a topic, or all if keys is nil. The caller must not change them afterwards.
func (q *invalidationQueue) add(topic string, keys [][]byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before, isQueued := q.pending[topic]
	allAreQueued := isQueued && before == nil
	if keys == nil || allAreQueued || len(before) >= maxInvalidatedKeys {
		q.pending[topic] = nil
	} else {
		q.pending[topic] = append(before, keys...)
	}
	nudge(q.wake)
}

// addAll queues all keys of a topic.
func (q *invalidationQueue) addAll(topic string) { q.add(topic, nil) }

// notify passes keys on at once, however many they are. The caller holds no lock, and can wait.
func (q *invalidationQueue) notify(topic string, keys [][]byte) {
	if q.listener != nil {
		q.listener(topic, keys)
	}
}

// run passes on what is added, until ctx ends.
func (q *invalidationQueue) run(ctx context.Context) {
	for {
		select {
		case <-q.wake:
		case <-ctx.Done():
			return
		}
		q.mu.Lock()
		all := maps.Clone(q.pending)
		clear(q.pending)
		q.mu.Unlock()
		for topic, keys := range all {
			if ctx.Err() == nil { // tables also detach when the node stops, and that outdates no list
				q.notify(topic, keys)
			}
		}
	}
}
