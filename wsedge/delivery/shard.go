package delivery

import (
	"sync"
)

// A shard is a worker that writes to the sockets of its subscribers, one after the other, and never
// waits for a socket. A subscriber always stays with its shard, so that its writes are in order.
//
// The queue has each subscriber at most once, so its length is limited by their number.
type shard struct {
	// Set once.
	svc   *Service
	index int           // in Service.shards
	wake  chan struct{} // one slot: several wakeups count as one

	mu    sync.Mutex
	queue []*Subscriber

	// Owned by run.
	flusher flusher

	delivered splitCounter // messages
	bytes     splitCounter
}

func newShard(svc *Service, index int) *shard {
	sh := &shard{svc: svc, index: index, wake: make(chan struct{}, 1)}
	sh.flusher.init(sh)
	return sh
}

// push adds subscribers to the end of the queue. The caller must have changed their queued flag
// from false to true.
func (sh *shard) push(subscribers ...*Subscriber) {
	sh.mu.Lock()
	sh.queue = append(sh.queue, subscribers...)
	sh.mu.Unlock()
	signal(sh.wake)
}

// signal wakes the goroutine that waits on a channel with one slot. It never blocks, so several signals count as one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (sh *shard) run() {
	var batch []*Subscriber
	for {
		sh.mu.Lock()
		batch, sh.queue = sh.queue, batch[:0]
		sh.mu.Unlock()
		if len(batch) == 0 {
			sh.flusher.clearRecent()
			select {
			case <-sh.wake:
				continue
			case <-sh.svc.Crew.Context.Done():
				return
			}
		}
		for i, s := range batch {
			sh.flusher.flush(s)
			batch[i] = nil
		}
	}
}
