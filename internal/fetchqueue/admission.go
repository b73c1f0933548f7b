package fetchqueue

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
)

// Before its first fetch, a search asks the index of keys and Kafka where its records are. At ten times the capacity,
// those lookups would take most of the node's CPU or of its quota, for searches that then time out. So an overloaded
// broker admits only enough searches to stay busy, and the others are refused before their lookups.
//
// A broker is overloaded from a search's timeout until no admitted search waits any more, or until refusals have ended.
// So the limit never leaves a broker idle, and also ends on a node that always has a search. A refusal prolongs the
// overload only while at least half as many users wait for a fetch as are admitted. Otherwise slow lookups have filled
// the limit, which would keep itself in force at a broker that has room.
//
// During a long pause for its quota, a broker admits a single search, because lookups count towards the quota.

const (
	// An overloaded broker admits the searches of maxAdmittedUsers at a time, and userBurst for each of them.
	maxAdmittedUsers = MaxWidth
	// An overload ends overloadMemory after the last refusal. By then the refused clients have tried again.
	overloadMemory = 2 * QueueTimeout
	// longPause tells the pauses of an exhausted quota from those that only space the fetches.
	longPause = 500 * time.Millisecond
)

// ErrFull refuses a search at once. Its client should stay away for QueueTimeout, as long as it would have waited.
var ErrFull = fmt.Errorf("%w", ErrBusy)

// Admit lets a search make its lookups in some partitions, unless all their leaders are overloaded. Then it returns
// ErrFull. The search counts against the limit until its first fetch, or until it calls Leave.
func (r *Request) Admit(partitions int, leader func(i int) string) error {
	if r.HasBegun() {
		return nil
	}
	brokers := make([]string, partitions)
	for i := range brokers {
		brokers[i] = leader(i)
	}
	isAdmitted := false
	r.scheduler.update(func(c *core, now int64) { isAdmitted = c.admit(r, brokers, now) })
	if !isAdmitted {
		return ErrFull
	}
	return nil
}

// Leave ends what Admit has begun.
func (r *Request) Leave() {
	if !r.HasBegun() {
		r.scheduler.update(func(*core, int64) { r.leave() })
	}
}

func (c *core) admit(r *Request, brokers []string, now int64) bool {
	if r.HasBegun() || r.admittedAt != nil || len(brokers) == 0 {
		return true
	}
	for _, addr := range brokers {
		b := c.broker(addr)
		b.isOverloaded = b.isOverloaded && len(b.admitted) > 0 && time.Duration(now-b.lastRefusal) < overloadMemory
		if b.admits(r.user, now) {
			b.admitted[r.user]++
			r.admittedAt = b
			return true
		}
	}
	f := &c.broker(brokers[0]).flows[search]
	if 2*len(f.order) >= len(f.broker.admitted) {
		f.broker.lastRefusal = now
	}
	c.countRefusal(f, now)
	return false
}

func (b *broker) admits(user sched.User, now int64) bool {
	switch {
	case b.isPauseLong && now < b.pauseEnds:
		return len(b.admitted) == 0
	case !b.isOverloaded:
		return true
	case b.admitted[user] == 0:
		return len(b.admitted) < maxAdmittedUsers
	}
	return b.admitted[user] < userBurst
}

// leave ends the request's admission, if it has one. The caller holds Scheduler.mu.
func (r *Request) leave() {
	b := r.admittedAt
	if b == nil {
		return
	}
	r.admittedAt = nil
	b.admitted[r.user]--
	if b.admitted[r.user] == 0 {
		delete(b.admitted, r.user)
	}
}
