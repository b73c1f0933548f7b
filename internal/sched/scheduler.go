package sched

import (
	"cmp"
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// A Scheduler has a node's permits. Any goroutine may use it.
type Scheduler struct {
	// NewConnections counts for the metrics how many new connections wait, for a permit or in Hellos.
	NewConnections atomic.Int64

	awaitPoll func()

	mu        sync.Mutex
	core      core
	isPolling bool // A goroutine will end the pauses.
	keepsHeld bool // See SetStrict.
	timer     *time.Timer
	timerAt   int64 // This is when the timer fires, or 0 if it is not set.
}

// New returns a Scheduler with a permit for each thread.
func New() *Scheduler {
	return &Scheduler{core: newCore(runtime.GOMAXPROCS(0)), awaitPoll: pollWaiter()}
}

// SetStrict leaves an unused Scheduler with one permit, which it never takes back. It is for tests, where a holder that
// waits then blocks all others.
func (s *Scheduler) SetStrict() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.core, s.keepsHeld = newCore(1), true
}

// Waiting returns how many wait in a class.
func (s *Scheduler) Waiting(class Class) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(s.core.queues[class].len())
}

// Turns returns how often a class has got a permit.
func (s *Scheduler) Turns(class Class) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.turns[class]
}

// Held returns how many permits are held.
func (s *Scheduler) Held() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.core.held)
}

// Permit returns a permit that is not held yet. A nil Scheduler returns nil.
func (s *Scheduler) Permit(class Class, user User) *Permit {
	if s == nil {
		return nil
	}
	return &Permit{Class: class, s: s, w: waiter{user: user}}
}

// Pass waits for a turn, and gives the permit back at once. Its only error is that of ctx.
func (s *Scheduler) Pass(ctx context.Context, class Class, user User) error {
	p := s.Permit(class, user)
	defer p.Release()
	return p.Acquire(ctx)
}

// PassThen is Pass without a goroutine that waits, whose stack would be the largest cost of a new connection. It returns at
// once, and later calls then in a new goroutine.
func (s *Scheduler) PassThen(ctx context.Context, class Class, user User, then func(error)) {
	waitctx.Announce(ctx) // Otherwise AfterFunc would release the caller's own permit while mu is held.
	p := s.Permit(class, user)
	s.mu.Lock()
	defer s.mu.Unlock()
	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		wasWaiting := s.core.queues[class].remove(&p.w)
		s.mu.Unlock()
		if wasWaiting {
			then(ctx.Err())
		}
	})
	p.w.onGrant = func() {
		stop()
		s.start(&p.w)
		p.Release()
		then(nil)
	}
	if now := mono.Now(); s.core.tryAcquire(&p.w, class, now) {
		s.wake(&p.w, now)
	} else {
		s.core.enqueue(&p.w, class, now)
	}
}

// A Permit is one goroutine's handle on a Scheduler, which can be acquired and released many times. A nil Permit is for
// code that runs outside a server, and never waits.
type Permit struct {
	// Class applies from the next wait on.
	Class Class
	// Began is the mono.Now from which the work counts as waiting, which orders its class's queue. Work of several steps
	// sets it, so that under load one client after the other is done, instead of all late. If it is 0, each step counts
	// from its own start.
	Began int64
	// KeepsClass is for work whose length was judged beforehand. Otherwise Yield turns it into a LongRead if it is long.
	KeepsClass bool

	s      *Scheduler
	w      waiter
	slices int // It counts those that Yield has ended.
}

// maxShortSlices is a few milliseconds of work.
const maxShortSlices = 12

// OnExpiry makes the scheduler call f whenever it takes the permit back. It must precede the first Acquire.
func (p *Permit) OnExpiry(f func()) { p.w.onExpiry = f }

// IsHeld reports whether the permit is held.
func (p *Permit) IsHeld() bool { return p != nil && p.w.since.Load() != 0 }

// HasTime reports whether the permit is held, and for less than a slice so far.
func (p *Permit) HasTime() bool {
	return p.IsHeld() && time.Duration(mono.Now()-p.w.since.Load()) < minSlice
}

// TryAcquire is Acquire if that needs no waiting, and reports whether it has succeeded.
func (p *Permit) TryAcquire() bool {
	if p == nil || p.IsHeld() {
		return true
	}
	p.s.mu.Lock()
	defer p.s.mu.Unlock()
	return p.s.tryAcquire(&p.w, p.Class, mono.Now())
}

// Acquire waits for the permit, unless it is held. Its only error is that of ctx.
func (p *Permit) Acquire(ctx context.Context) error {
	if p.TryAcquire() || p.wait(p.Class, ctx.Done()) {
		return nil
	}
	return ctx.Err()
}

// Await is Acquire for an op that its client would only repeat after a timeout, so it waits even if ctx ends.
func (p *Permit) Await(ctx context.Context) {
	if p != nil && !p.IsHeld() {
		waitctx.Announce(ctx)
		p.wait(p.Class, nil)
	}
}

// Yield must be called often during a long computation. After each slice it lets others go first. After maxShortSlices,
// the work waits as a LongRead, unless KeepsClass is set. It returns with the permit held, whether or not it was.
func (p *Permit) Yield() {
	if p == nil || p.HasTime() {
		return
	}
	class := p.Class
	if p.IsHeld() && !p.KeepsClass {
		p.slices++
	}
	if p.slices > maxShortSlices {
		class = LongRead
	}
	p.Release()
	p.wait(class, nil)
}

// Release releases the permit if it is held. Any goroutine may call it.
func (p *Permit) Release() {
	if p.IsHeld() {
		p.s.mu.Lock()
		defer p.s.mu.Unlock()
		p.s.release(&p.w, mono.Now())
	}
}

// UntilWait returns a context that releases the permit whenever anybody is about to wait with it.
func (p *Permit) UntilWait(ctx context.Context) context.Context {
	return waitctx.OnWait(ctx, p.Release)
}

// wait reports whether the permit was granted before done was closed.
func (p *Permit) wait(class Class, done <-chan struct{}) bool {
	s, w := p.s, &p.w
	s.mu.Lock()
	now := mono.Now()
	if s.tryAcquire(w, class, now) {
		s.mu.Unlock()
		return true
	}
	s.core.enqueue(w, class, cmp.Or(p.Began, now))
	defer s.start(w)
	return w.park(&s.core.queues[class], &s.mu, done)
}

// start records that w runs again.
func (s *Scheduler) start(w *waiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.since.Load() != 0 {
		now := mono.Now()
		w.since.Store(now)
		s.core.start(w, now)
	}
}

// park unlocks mu, which guards q, and waits for w's turn. It returns false if done is closed first.
func (w *waiter) park(q *queue, mu *sync.Mutex, done <-chan struct{}) bool {
	if w.granted == nil {
		w.granted = make(chan struct{}, 1)
	}
	mu.Unlock()
	select {
	case <-w.granted:
		return true
	case <-done:
	}
	mu.Lock()
	defer mu.Unlock()
	if q.remove(w) {
		return false
	}
	<-w.granted
	return true
}

// The following methods need mu held.

func (s *Scheduler) tryAcquire(w *waiter, class Class, now int64) bool {
	ok := s.core.tryAcquire(w, class, now)
	if ok {
		w.since.Store(now)
		s.setTimer(now)
	}
	return ok
}

func (s *Scheduler) release(w *waiter, now int64) {
	if w.since.Swap(0) == 0 {
		return
	}
	s.wake(s.core.release(w, now), now)
	if s.core.paused > 0 && !s.isPolling {
		s.isPolling = true
		go s.endPauses(now)
	}
}

func (s *Scheduler) wake(next *waiter, now int64) {
	if next == nil {
		return
	}
	next.since.Store(now)
	s.setTimer(now)
	if next.onGrant != nil {
		go next.onGrant()
	} else {
		next.granted <- struct{}{}
	}
}

// setTimer makes expire run at the next expiry or earlier. The timer is never stopped, so most holders cost it nothing.
func (s *Scheduler) setTimer(now int64) {
	holder, at := s.core.nextExpiry()
	if holder == nil || s.keepsHeld || s.timerAt != 0 && s.timerAt <= at {
		return
	}
	s.timerAt = at
	if s.timer == nil {
		s.timer = time.AfterFunc(time.Duration(at-now), s.expire)
	} else {
		s.timer.Reset(time.Duration(at - now))
	}
}

// The following methods run in goroutines of their own.

// expire takes back a permit that is held too long.
func (s *Scheduler) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := mono.Now()
	s.timerAt = 0
	if holder, at := s.core.nextExpiry(); holder != nil && at <= now {
		s.release(holder, now)
		if holder.onExpiry != nil {
			go holder.onExpiry()
		}
	}
	s.setTimer(now)
}

// endPauses resumes the paused permits when Go has polled the network.
func (s *Scheduler) endPauses(began int64) {
	s.awaitPoll()
	s.mu.Lock()
	defer s.mu.Unlock()
	now := mono.Now()
	for s.core.paused > 0 {
		s.wake(s.core.resume(time.Duration(now-began), now), now)
	}
	s.isPolling = false
}
