package cpushare

import (
	"context"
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

// A TLSHandshake has the permits of one TLS handshake.
type TLSHandshake struct {
	// Compute is held while the handshake computes.
	Compute *Permit

	answer *Permit // This is held from the node's answer until the handshake ends.
	turn   *Permit // Only the handshake that holds this waits for the other two, so that one queue decides the order.
}

// NewHandshake returns the permits for a handshake. End must follow.
func (s *Share) NewHandshake(who rights.User) *TLSHandshake {
	return &TLSHandshake{Compute: s.Handshakes.Permit(who), answer: s.Answers.Permit(who), turn: s.handshakeTurn.Permit(who)}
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
	for _, permit := range [...]*Permit{h.turn, h.answer, h.Compute} {
		if err := permit.Acquire(ctx, NewestFirst); err != nil {
			return err
		}
	}
	return nil
}

// End releases the permits that are held.
func (h *TLSHandshake) End() {
	h.Compute.Release()
	h.answer.Release()
	h.turn.Release()
}
