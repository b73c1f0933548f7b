package state

import (
	"context"
	"maps"
	"sync"
)

// An outdatedQueue tells package wsedge of keys whose readers must subscribe again. An index cannot do
// that itself, because a subscriber's lock comes before those of partitions. Any goroutine may use it.
type outdatedQueue struct {
	// listener gets keys of a topic or mapping; nil stands for all its keys. It is set before run, or never.
	listener func(topic string, keys [][]byte)
	wake     chan struct{} // wakes run; one slot

	mu      sync.Mutex
	waiting map[string][][]byte // the arguments that the listener has yet to get
}

// maxOutdatedKeys is how many keys of a topic may wait. With more, all its keys count as outdated.
const maxOutdatedKeys = 4096

func newOutdatedQueue() *outdatedQueue {
	return &outdatedQueue{wake: make(chan struct{}, 1), waiting: make(map[string][][]byte)}
}

// add queues some keys of a topic, or all if keys is nil. The caller must not change them afterwards.
func (q *outdatedQueue) add(topic string, keys [][]byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before, isQueued := q.waiting[topic]
	allAreQueued := isQueued && before == nil
	if keys == nil || allAreQueued || len(before) >= maxOutdatedKeys {
		q.waiting[topic] = nil
	} else {
		q.waiting[topic] = append(before, keys...)
	}
	nudge(q.wake)
}

// addAll queues all keys of a topic.
func (q *outdatedQueue) addAll(topic string) { q.add(topic, nil) }

// tell passes keys on at once, however many they are. The caller holds no lock, and can wait.
func (q *outdatedQueue) tell(topic string, keys [][]byte) {
	if q.listener != nil {
		q.listener(topic, keys)
	}
}

// run passes on what is added, until ctx ends.
func (q *outdatedQueue) run(ctx context.Context) {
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
			if ctx.Err() == nil { // tables also detach when the node stops, and that outdates no list
				q.tell(topic, keys)
			}
		}
	}
}
