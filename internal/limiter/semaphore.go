package limiter

import (
	"context"
	"sync"
	"sync/atomic"
)

// A FairSemaphore grants permits in order of arrival, but lets one user hold or queue for at most half of them.
// That user's further requests wait in a queue of their own, and so delay nobody else. The zero User stands for
// unidentified callers, who may take all permits.
//
// It is safe for concurrent use.
type FairSemaphore[User comparable] struct {
	all    chan struct{} // has an element for each permit that is held
	queued atomic.Int32  // the requests that are within their user's half, and hold or wait for a permit

	mu    sync.Mutex
	users map[User]*userPermits // the users who hold a permit or wait for one
}

type userPermits struct {
	slots    chan struct{}
	requests int // guarded by FairSemaphore.mu
}

// NewFairSemaphore returns a semaphore with n permits.
func NewFairSemaphore[User comparable](n int) *FairSemaphore[User] {
	return &FairSemaphore[User]{all: make(chan struct{}, n), users: make(map[User]*userPermits)}
}

// InUse returns how many permits are held.
func (f *FairSemaphore[User]) InUse() int { return len(f.all) }

// HasWaiters reports whether a waiting request could proceed if this user released a permit.
func (f *FairSemaphore[User]) HasWaiters(who User) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := f.users[who]
	return u != nil && u.requests > cap(u.slots) || int(f.queued.Load()) > cap(f.all)
}

// Acquire waits for a permit, which the caller holds until it calls end. If Acquire has to wait, it first calls
// waits, unless that is nil. Its only error is that of ctx.
func (f *FairSemaphore[User]) Acquire(ctx context.Context, who User, waits func()) (end func(), err error) {
	u := f.join(who)
	for i, slots := range []chan struct{}{u.slots, f.all} {
		if i > 0 {
			f.queued.Add(1)
		}
		select {
		case slots <- struct{}{}:
			continue
		default:
		}
		if waits != nil {
			waits()
			waits = nil
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			if i > 0 {
				f.queued.Add(-1)
				<-u.slots
			}
			f.leave(who, u)
			return nil, ctx.Err()
		}
	}
	return func() {
		f.queued.Add(-1)
		<-f.all
		<-u.slots
		f.leave(who, u)
	}, nil
}

func (f *FairSemaphore[User]) join(who User) *userPermits {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := f.users[who]
	if u == nil {
		most := (cap(f.all) + 1) / 2
		if who == *new(User) {
			most = cap(f.all)
		}
		u = &userPermits{slots: make(chan struct{}, most)}
		f.users[who] = u
	}
	u.requests++
	return u
}

func (f *FairSemaphore[User]) leave(who User, u *userPermits) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.requests--; u.requests == 0 {
		delete(f.users, who)
	}
}
