package fetchqueue

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
)

const (
	// ShortFetches is how many fetches a request makes with the place that it got when its client asked. A long replay
	// is always the oldest, so without this limit it would keep all others waiting.
	ShortFetches = 256
	// QueueTimeout is how long a search waits for its first fetch.
	QueueTimeout = 3 * time.Second
	// minQueueWait lets a search that has spent its time on something else still start if the queue is short.
	minQueueWait = 250 * time.Millisecond
)

// ErrBusy refuses a search that has not got its first fetch in time.
var ErrBusy = errors.New("more readers wait for older records than Kafka or the node can serve now")

// A Request is what one client has asked for. It gives all its fetches their place. Any goroutine may use it.
type Request struct {
	// Set once.
	scheduler *Scheduler
	user      sched.User
	class     class
	asked     rank
	expected  int           // A search probably needs at most so many fetches.
	begun     chan struct{} // It is closed when hasBegun is set.

	hasBegun atomic.Bool
	waited   atomic.Int64
	fetches  atomic.Int64 // So many have started.

	// Guarded by Scheduler.mu.
	rankTime  int64 // This is the time of the rank with which the first fetch has started. Later ones keep it.
	waitsIn   *flow // The request has last waited there. It is nil before that.
	isRefused bool
	// admittedAt is the broker that has admitted the search. It is nil once the search has begun.
	admittedAt *broker
}

// NewRequest returns the request of a reader that waits for as long as it takes, such as a resume.
func (s *Scheduler) NewRequest(user sched.User) *Request { return s.newRequest(user, short) }

// NewSearch returns the request of a reader that uses Await, and probably needs at most so many fetches.
func (s *Scheduler) NewSearch(user sched.User, fetches int) *Request {
	r := s.newRequest(user, search)
	r.expected = fetches
	return r
}

func (s *Scheduler) newRequest(user sched.User, c class) *Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &Request{scheduler: s, user: user, class: c, asked: s.core.newRank(mono.Now()), begun: make(chan struct{})}
}

// Asked returns when the request was made, as mono.Now does.
func (r *Request) Asked() int64 { return r.asked.time }

// HasBegun reports whether a fetch for the request has started, or the request is part of a burst that has room for it.
func (r *Request) HasBegun() bool { return r.hasBegun.Load() }

// IsSearch reports whether the request comes from NewSearch.
func (r *Request) IsSearch() bool { return r.class == search }

// IsLong reports whether the request has had its ShortFetches.
func (r *Request) IsLong() bool { return r.fetches.Load() >= ShortFetches }

// WillBegin returns a channel that is closed when HasBegun becomes true, or nil if it is true already.
func (r *Request) WillBegin() <-chan struct{} {
	if r.HasBegun() {
		return nil
	}
	return r.begun
}

// Waited returns how long after its arrival the request has begun, or 0 if it has not.
func (r *Request) Waited() time.Duration { return time.Duration(r.waited.Load()) }

// begin records the start of a fetch. The caller holds Scheduler.mu.
func (r *Request) begin(rankTime, now int64) {
	if !r.hasBegun.Swap(true) {
		r.leave()
		r.rankTime = rankTime
		r.waited.Store(now - r.asked.time)
		close(r.begun)
	}
}

// Await calls wait, which waits for the request's fetches or for what precedes them. If the request has not begun after
// QueueTimeout, Await ends wait's context and returns ErrBusy. Readers that share its fetch go on waiting.
func (r *Request) Await(ctx context.Context, wait func(context.Context) error) error {
	if r.HasBegun() {
		return wait(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(max(QueueTimeout-time.Duration(mono.Now()-r.asked.time), minQueueWait), func() {
		if r.refuse() {
			cancel(ErrBusy)
		}
	})
	defer timer.Stop()
	err := wait(ctx)
	if err != nil && errors.Is(context.Cause(ctx), ErrBusy) {
		return ErrBusy
	}
	return err
}

func (r *Request) refuse() bool {
	s := r.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.refuse(r, mono.Now())
}
