package cpushare

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// A node can answer hellos faster than the other side finishes its handshakes, if that is a gateway or a load generator
// with one core. If it answered them all, each would take longer than its client waits, and nobody would get in. So only
// so many answers may be outstanding, as TCP limits the bytes that are not acknowledged.
const (
	// answersPerCore keeps the signatures' share of the cores busy at a round trip of several hundred milliseconds.
	answersPerCore = 256
	// maxAnswerHold is how long an answer counts. It is short, so that clients that never finish cannot keep others out.
	maxAnswerHold = 2 * time.Second
)

// maxNormalHandshakes is how many handshakes of one address are in the normal queue.
const maxNormalHandshakes = 16

// handshakeQueues has the queues for answers. They take turns, so an address that begins many handshakes, and perhaps
// finishes none, uses up only the permits of the overflow queue.
type handshakeQueues struct {
	normal, overflow handshakeQueue

	mu       sync.Mutex
	inNormal map[rights.User]int
}

type handshakeQueue struct {
	answers *Pool // A permit is held from the node's answer until the handshake ends.
	turn    *Pool // Only the holder of its one permit waits for the others, so this alone decides the order.
}

// LimitAnswers sets how many answers of each queue may be outstanding. It must be called before the first handshake.
func (s *Share) LimitAnswers(n int) {
	for _, q := range [...]*handshakeQueue{&s.queues.normal, &s.queues.overflow} {
		q.answers, q.turn = NewPool(n, maxAnswerHold), NewPool(1, time.Minute)
	}
	s.queues.inNormal = make(map[rights.User]int)
}

// enterNormal reports whether a user has room in the normal queue. After true, leaveNormal must follow.
func (q *handshakeQueues) enterNormal(who rights.User) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inNormal[who] >= maxNormalHandshakes {
		return false
	}
	q.inNormal[who]++
	return true
}

func (q *handshakeQueues) leaveNormal(who rights.User) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inNormal[who]--
	if q.inNormal[who] == 0 {
		delete(q.inNormal, who)
	}
}

// A TLSHandshake has the permits of one TLS handshake.
type TLSHandshake struct {
	// Compute is held while the handshake computes.
	Compute *Permit

	answer, turn *Permit
	normalOf     *handshakeQueues // It is nil in the overflow queue.
}

// NewHandshake returns the permits for a handshake. End must follow once. A connection that will only be told why it is
// refused goes to the overflow queue, or the retries of refused clients would overtake all who are admitted.
func (s *Share) NewHandshake(who rights.User, isRefused bool) *TLSHandshake {
	h, q := &TLSHandshake{Compute: s.Handshakes.Permit(who)}, &s.queues.overflow
	if !isRefused && s.queues.enterNormal(who) {
		h.normalOf, q = &s.queues, &s.queues.normal
	}
	h.answer, h.turn = q.answers.Permit(who), q.turn.Permit(who)
	return h
}

// TryBegin is Begin if that needs no waiting. After false, Begin or End must follow.
func (h *TLSHandshake) TryBegin() bool {
	if !h.turn.TryAcquire() || !h.answer.TryAcquire() || !h.Compute.TryAcquire() {
		return false
	}
	h.turn.Release()
	return true
}

// Begin waits until the node may answer the client's hello, and acquires Compute. Its only error is that of ctx.
func (h *TLSHandshake) Begin(ctx context.Context) error {
	defer h.turn.Release()
	err := h.turn.Acquire(ctx, NewestFirst)
	if err == nil {
		err = h.answer.Acquire(ctx, OldestFirst)
	}
	if err == nil {
		err = h.Compute.Acquire(ctx, Last) // The handshakes that have begun go first.
	}
	return err
}

// End releases the permits that are held.
func (h *TLSHandshake) End() {
	h.Compute.Release()
	h.answer.Release()
	h.turn.Release()
	if h.normalOf != nil {
		h.normalOf.leaveNormal(h.turn.who)
	}
}
