package sched

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// Hellos decides which TLS handshake begins next. It has two queues, so an address that begins many handshakes, and
// perhaps finishes none, fills only the window of the overflow queue. Any goroutine may use it.
type Hellos struct {
	mu               sync.Mutex
	normal, overflow helloQueue
	inNormal         map[User]int // It counts the handshakes that wait or are open.
}

// A helloQueue has the clients whose hello is not answered yet. Only its head waits for room in the window and for a
// permit, so the handshakes that have begun are never behind a crowd.
type helloQueue struct {
	queue
	hasHead bool
	window  answerWindow
	ended   chan struct{} // It has one slot, and wakes the head.
}

// NewHellos returns Hellos with that initial window.
func NewHellos(window int) *Hellos {
	h := &Hellos{inNormal: make(map[User]int)}
	for _, q := range [...]*helloQueue{&h.normal, &h.overflow} {
		q.isForConnections, q.window.initial, q.ended = true, window, make(chan struct{}, 1)
	}
	return h
}

// Begin waits until a hello may be answered, and acquires cpu. Unless it returns the error of ctx, end must be called
// after the handshake. A connection that will only be told why it is refused gets the overflow queue, or the retries of
// refused clients would overtake all who are admitted.
func (h *Hellos) Begin(ctx context.Context, cpu *Permit, isRefused bool) (end func(isFinished bool), _ error) {
	user, q := cpu.w.user, &h.overflow
	h.mu.Lock()
	if !isRefused && h.inNormal[user] < maxNormalWaiters {
		h.inNormal[user]++
		q = &h.normal
	}
	h.mu.Unlock()
	isHead := h.becomeHead(q, user, ctx.Done())
	mayBegin := isHead && h.awaitRoom(q, ctx.Done()) && cpu.s.Pass(ctx, Session, user) == nil && cpu.Acquire(ctx) == nil

	h.mu.Lock()
	defer h.mu.Unlock()
	if isHead {
		q.nextHead()
	}
	if !mayBegin {
		h.leave(q, user)
		return nil, ctx.Err()
	}
	a := q.window.begin(time.Now())
	return func(isFinished bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.leave(q, user)
		q.window.end(a, isFinished, time.Now())
		select {
		case q.ended <- struct{}{}:
		default:
		}
	}, nil
}

func (h *Hellos) becomeHead(q *helloQueue, user User, done <-chan struct{}) bool {
	h.mu.Lock()
	if !q.hasHead {
		q.hasHead = true
		h.mu.Unlock()
		return true
	}
	w := &waiter{user: user}
	q.push(w, mono.Now())
	return w.park(&q.queue, &h.mu, done)
}

func (h *Hellos) awaitRoom(q *helloQueue, done <-chan struct{}) bool {
	for {
		h.mu.Lock()
		wait := q.window.untilRoom(time.Now())
		h.mu.Unlock()
		if wait <= 0 {
			return true
		}
		select {
		case <-q.ended:
		case <-time.After(wait):
		case <-done:
			return false
		}
	}
}

// The following methods need Hellos.mu held.

func (q *helloQueue) nextHead() {
	q.hasHead = q.len() > 0
	if q.hasHead {
		q.pop(mono.Now()).granted <- struct{}{}
	}
}

func (h *Hellos) leave(q *helloQueue, user User) {
	if q == &h.normal {
		h.inNormal[user]--
	}
	if h.inNormal[user] == 0 {
		delete(h.inNormal, user)
	}
}
