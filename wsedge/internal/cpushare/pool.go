// Package cpushare limits how many goroutines compute for clients at once. Go's scheduler has no priorities, so
// without a limit Raft's heartbeats and all deliveries would queue behind thousands of runnable goroutines whenever a
// crowd of clients arrives.
//
// A goroutine holds a permit only while it computes. It releases the permit before it waits for its client or for
// another service, so that nobody can keep others waiting by being slow.
package cpushare

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// An Order says where a goroutine joins the queue for permits.
type Order int

const (
	// OldestFirst is the order of arrival. These waiters go before those with NewestFirst.
	OldestFirst Order = iota
	// NewestFirst is for new connections. If more arrive than the node can serve before their clients give up, then
	// in order of arrival it would serve only those who are about to give up, and nobody would get in.
	NewestFirst
	// Last is for work that others should overtake. These waiters go after all others, in order of arrival.
	Last
)

// A Pool has permits to compute. Any goroutine may use it.
type Pool struct {
	permits  *limiter.PrioritySemaphore[rights.User]
	maxHold  time.Duration
	arrivals atomic.Int64 // numbers the waiters

	// pauses is for a process with one core, of which no permit can leave a half free. See pauseIfDue.
	pauses    bool
	lastPause atomic.Int64 // when it ended, by mono.Now
}

// NewPool returns a pool with n permits. It takes a permit back after maxHold, because a goroutine that needs so long
// is probably not computing, but waiting for something unforeseen.
func NewPool(n int, maxHold time.Duration) *Pool {
	return &Pool{permits: limiter.NewPrioritySemaphore[rights.User](n), maxHold: maxHold}
}

// Permit returns a permit for work on behalf of a user. It is not held yet.
func (p *Pool) Permit(who rights.User) *Permit { return &Permit{pool: p, who: who} }

// A Permit is one goroutine's handle on a Pool. It can be acquired and released many times.
type Permit struct {
	pool   *Pool
	who    rights.User
	held   atomic.Bool // The expiry clears it from another goroutine.
	expiry *time.Timer
}

// TryAcquire acquires the permit if that needs no waiting, and reports whether it is held.
func (p *Permit) TryAcquire() bool {
	if p.held.Load() {
		return true
	}
	if !p.pool.permits.TryAcquire() {
		return false
	}
	p.hold()
	return true
}

// Acquire waits until the permit is held. Its only error is that of ctx.
func (p *Permit) Acquire(ctx context.Context, order Order) error {
	if p.held.Load() {
		return nil
	}
	priority := p.pool.arrivals.Add(1)
	const middle = math.MaxInt64 / 2
	switch order {
	case NewestFirst:
		priority = middle - priority
	case Last:
		priority += middle
	}
	if err := p.pool.permits.Acquire(ctx, p.who, priority); err != nil {
		return err
	}
	p.pool.pauseIfDue()
	p.hold()
	return nil
}

const pause, pauseEvery = time.Millisecond, 3 * time.Millisecond

// pauseIfDue leaves the only core idle for a moment. Go polls the network at once only when it has nothing to run, and
// else every 10 ms. So while waiters follow each other, each message of Raft or Kafka would wait that long.
func (p *Pool) pauseIfDue() {
	if p.pauses && time.Duration(mono.Now()-p.lastPause.Load()) >= pauseEvery {
		time.Sleep(pause)
		p.lastPause.Store(mono.Now())
	}
}

func (p *Permit) hold() {
	p.held.Store(true)
	if p.expiry == nil {
		p.expiry = time.AfterFunc(p.pool.maxHold, p.revoke)
	} else {
		p.expiry.Reset(p.pool.maxHold)
	}
}

// Release releases the permit if it is held.
func (p *Permit) Release() {
	if p.expiry != nil {
		p.expiry.Stop()
	}
	p.revoke()
}

func (p *Permit) revoke() {
	if p.held.Swap(false) {
		p.pool.permits.Release()
	}
}
