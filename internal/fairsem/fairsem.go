// Package fairsem is a semaphore that is fair between users. It limits how many things happen at
// the same time, and gives one user at most half of these turns.
package fairsem

import (
	"context"
	"sync"
	"sync/atomic"
)

// Turns are given in the order of arrival, but one user has or queues for at most half of them. That
// user's other requests wait behind those, and so delay nobody else. The zero User is not known to be
// one user, and may take all.
//
// Any goroutine may call its methods.
type Turns[User comparable] struct {
	all    chan struct{} // a slot for each turn
	queued atomic.Int32  // requests that are within their user's share, and have or wait for a slot of all

	mu    sync.Mutex
	users map[User]*share // those who have a turn or wait for one
}

type share struct {
	slots    chan struct{}
	requests int // guarded by Turns.mu
}

// New returns n turns.
func New[User comparable](n int) *Turns[User] {
	return &Turns[User]{all: make(chan struct{}, n), users: make(map[User]*share)}
}

// InUse returns how many turns are taken.
func (t *Turns[User]) InUse() int { return len(t.all) }

// Wanted reports whether a request waits that could go on if this user ended a turn.
func (t *Turns[User]) Wanted(who User) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.users[who]
	return s != nil && s.requests > cap(s.slots) || int(t.queued.Load()) > cap(t.all)
}

// Take waits for a turn, which lasts until end is called. If it has to wait, it first calls waits,
// unless that is nil.
func (t *Turns[User]) Take(ctx context.Context, who User, waits func()) (end func(), err error) {
	s := t.join(who)
	for i, slots := range []chan struct{}{s.slots, t.all} {
		if i > 0 {
			t.queued.Add(1)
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
				t.queued.Add(-1)
				<-s.slots
			}
			t.leave(who, s)
			return nil, ctx.Err()
		}
	}
	return func() {
		t.queued.Add(-1)
		<-t.all
		<-s.slots
		t.leave(who, s)
	}, nil
}

func (t *Turns[User]) join(who User) *share {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.users[who]
	if s == nil {
		most := (cap(t.all) + 1) / 2
		if who == *new(User) {
			most = cap(t.all)
		}
		s = &share{slots: make(chan struct{}, most)}
		t.users[who] = s
	}
	s.requests++
	return s
}

func (t *Turns[User]) leave(who User, s *share) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.requests--; s.requests == 0 {
		delete(t.users, who)
	}
}
