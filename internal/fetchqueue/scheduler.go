package fetchqueue

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A Scheduler has the queues of one node. Any goroutine may use it.
type Scheduler struct {
	mu    sync.Mutex
	core  core
	timer *time.Timer // It calls dispatch at wakeAt, and is nil until a fetch has had to wait for a time.
	// wakeAt is 0 while the timer is stopped.
	wakeAt int64
}

// Limits are those of the node for the fetches of clients and of the backfill. A number below 1 means no limit.
type Limits struct {
	// Permits is how many fetches may be under way, or have their records in memory.
	Permits int
	// BytesPerSecond limits the decoding, during which live records wait. Fewer or smaller fetches would not.
	BytesPerSecond int
	// Reached is called with Permits or Rate when a fetch waits for that limit.
	Reached func(Obstacle)
}

// New returns a Scheduler that has no Limits yet.
func New() *Scheduler {
	s := &Scheduler{core: newCore()}
	s.core.limits.Reached = func(Obstacle) {}
	return s
}

// SetLimits sets the node's limits.
func (s *Scheduler) SetLimits(limits Limits) { s.update(func(c *core, _ int64) { c.limits = limits }) }

// Narrow lowers a broker's width to at most a size, and keeps it from growing for some time.
func (s *Scheduler) Narrow(addr string, size int, duration time.Duration) {
	s.update(func(c *core, now int64) { c.broker(addr).width.reduce(size, now, duration) })
}

// update changes the core, and starts the fetches that can start afterwards.
func (s *Scheduler) update(change func(c *core, now int64)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := mono.Now()
	change(&s.core, now)
	s.dispatch(now)
}

// dispatch starts all fetches that can start. The caller holds mu.
func (s *Scheduler) dispatch(now int64) {
	for t := s.core.startNext(now); t != nil; t = s.core.startNext(now) {
		t.ready <- struct{}{}
	}
	at := s.core.wakeAt(now)
	switch {
	case at == s.wakeAt:
	case at == 0:
		s.timer.Stop()
	case s.timer == nil:
		s.timer = time.AfterFunc(time.Duration(at-now), func() { s.update(func(*core, int64) { s.wakeAt = 0 }) })
	default:
		s.timer.Reset(time.Duration(at - now))
	}
	s.wakeAt = at
}

func (s *Scheduler) rateLimitedAt() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.rateLimitedAt
}

// PermitsHeld returns how many of the node's permits are held.
func (s *Scheduler) PermitsHeld() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.permits
}

// HasLongBacklog reports whether so many fetches of long requests wait that reading ahead would gain them nothing.
// Thousands of these may be under way, and each waiting fetch takes a goroutine.
func (s *Scheduler) HasLongBacklog() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.longWaiting >= MaxWidth
}

// A BrokerStatus describes the queue of one broker.
type BrokerStatus struct {
	Addr     string
	Width    int
	Waiting  int           // So many fetches wait.
	Age      time.Duration // The fetch that is first in its user's queue has waited for up to so long.
	Refusals int64         // So many searches were refused while they waited here, whatever the obstacle was.
	// LimitsReaders means that the broker itself has lately caused a refusal, or keeps a client waiting for QueueTimeout.
	LimitsReaders bool
}

// refusalMemory is how long a refusal shows in BrokerStatus.LimitsReaders, so that an operator can still see it.
const refusalMemory = 2 * time.Minute

// Brokers returns the status of each broker that has had a fetch, sorted by address.
func (s *Scheduler) Brokers() (all []BrokerStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := mono.Now()
	for addr, b := range s.core.brokers {
		if addr != "" {
			all = append(all, s.core.status(b, now))
		}
	}
	slices.SortFunc(all, func(a, b BrokerStatus) int { return cmp.Compare(a.Addr, b.Addr) })
	return all
}

func (c *core) status(b *broker, now int64) BrokerStatus {
	status := BrokerStatus{Addr: b.addr, Width: b.width.size, Refusals: b.refusals}
	status.LimitsReaders = time.Duration(now-b.refusedAt) < refusalMemory
	for i := range b.flows {
		f := &b.flows[i]
		var age time.Duration
		for _, q := range f.order {
			status.Waiting += len(q.tickets)
			age = max(age, time.Duration(now-q.tickets[0].queuedAt))
		}
		status.Age = max(status.Age, age)
		if f.class <= long && age >= QueueTimeout && c.waitsForBroker(f, now) {
			status.LimitsReaders = true
		}
	}
	return status
}
