package delivery

import (
	"sync"

	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A state can change without a new record, as when retention removes a key. The protocol has no position for
// such a change, so the node invalidates the subscriptions that may have the key. Their clients subscribe again
// and get a full snapshot.

// invalidations gives each invalidation a sequence number. A subscription that is still being set up compares
// these numbers, so that it cannot miss one.
type invalidations struct {
	mu     sync.Mutex
	count  uint64
	topics map[string]uint64 // the number of each topic's last invalidation
}

// next returns the number that the next invalidation will get.
func (o *invalidations) next() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.count + 1
}

// since reports whether a topic has had an invalidation with this number or a later one.
func (o *invalidations) since(topic string, number uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.topics[topic] >= number
}

func (o *invalidations) add(topic string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.topics == nil {
		o.topics = make(map[string]uint64)
	}
	o.count++
	o.topics[topic] = o.count
}

// Outdated invalidates keys of a topic, or all its keys if keys is nil. It ends the subscriptions with state
// that cover any of them, and their clients subscribe again. It is safe for concurrent use.
func (svc *Service) Outdated(topic string, keys [][]byte) {
	svc.invalidations.add(topic)
	svc.hub.mu.RLock()
	th := svc.hub.topics[topic]
	svc.hub.mu.RUnlock()
	if th == nil {
		return
	}
	for _, sub := range th.covering(keys) {
		if sub.state {
			sub.invalidate()
		}
	}
}

// invalidate ends a subscription that has lost its state. If that is because the topic was deleted, TopicsChanged
// may not have run yet, and the client must still get the reason that makes it delete its stored list. The caller
// holds no lock.
func (sub *Subscription) invalidate() {
	s := sub.s
	if view, ok := s.svc.Backend.Topic(sub.Subject.Topic); !ok || !view.Exposed {
		sub.topicGone()
		return
	}
	s.mu.Lock()
	sub.resubscribe(stateLost)
	s.mu.Unlock()
	s.Enqueue()
}

// covering returns the subscriptions whose subject matches any of the keys, or all subscriptions if keys is
// nil.
func (th *topicHub) covering(keys [][]byte) (subs []*Subscription) {
	if keys == nil {
		return th.subscriptions()
	}
	th.mu.RLock()
	defer th.mu.RUnlock()
	buckets := map[*bucket]bool{&th.all: true}
	for _, key := range keys {
		buckets[th.keys[string(key)]] = true
		for _, l := range th.lengths {
			if l.length <= len(key) {
				buckets[th.prefixes[string(key[:l.length])]] = true
			}
		}
	}
	delete(buckets, nil)
	for b := range buckets {
		subs = append(subs, b.subs...)
		for _, some := range b.filtered {
			subs = append(subs, some.subs...)
		}
	}
	return subs
}

// stateLost ends a subscription that cannot continue from what its client has. The client then subscribes
// again, and the answer tells it whether changes or a full snapshot follow.
var stateLost = protocol.Wrapped{End: past.GapState}
