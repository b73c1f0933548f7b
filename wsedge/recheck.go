package wsedge

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file ends what a rule no longer allows. When a table has lost keys, one goroutine goes through all
// sessions, and checks again what depended on one of them. So there is no cache of answers that could be
// wrong, and no index from keys to subscriptions. No subscription slips through, because each is also
// checked after it was registered: an earlier removal is seen then, and a later one starts a pass that
// finds it.

const (
	// restFactor is how many times as long as a pass has taken the goroutine rests after it, so that a
	// table that keeps changing costs a tenth of a core.
	restFactor = 9
	// maxRest limits that, so that access ends within a second also where passes are long.
	maxRest = 500 * time.Millisecond
)

// lossQueue has the losses for the next pass. No lock is taken under its own.
type lossQueue struct {
	wake chan struct{} // one slot

	mu     sync.Mutex
	losses auth.Losses
}

func (q *lossQueue) take() auth.Losses {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.losses
	q.losses = auth.Losses{}
	return taken
}

// KeyLost reports that Config.Tables no longer has a key of a topic. A nil key means that it may lack any key,
// or be less sure of it, or fail. KeyLost never waits, and keeps no key. Any goroutine may call it.
func (srv *Server) KeyLost(topic string, key []byte) {
	q := &srv.lost
	q.mu.Lock()
	q.losses.Add(topic, key)
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// recheckSessions runs until the server closes.
func (srv *Server) recheckSessions() {
	ctx := srv.crew.Context
	for {
		select {
		case <-srv.lost.wake:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		losses := srv.lost.take()
		_ = srv.eachSession(ctx, func(s *session) {
			s.Lock()
			ended := s.recheck(&losses)
			s.Unlock()
			if ended {
				s.Enqueue()
			}
		})
		took := time.Since(began)
		srv.metrics.rechecks.Observe(took.Seconds())
		_ = mono.Sleep(ctx, min(restFactor*took, maxRest))
	}
}

// recheck ends what the session may no longer do after some losses, and reports whether there was anything.
// The lock is held. After true the caller must call Enqueue.
func (s *session) recheck(losses *auth.Losses) (ended bool) {
	if s.credentials == nil || s.srv.cfg.Tables == nil {
		return false
	}
	ended = s.checkHolds(losses)
	for sub := range s.Readings() {
		if losses.Touch(sub.Witness) && s.recheckSubscription(sub) {
			ended = true
		}
	}
	// A subscription that has ended may have left a part of a frame for the socket.
	s.Withhold(func(sub *delivery.Subscription) bool {
		return losses.Touch(sub.Witness) && !s.srv.guard.MayRead(s.credentials.id, sub.Subject)
	})
	return ended
}

// recheckSubscription ends a subscription that is no longer allowed, and reports whether it has. The
// lock is held.
func (s *session) recheckSubscription(sub *delivery.Subscription) (ended bool) {
	var oe *protocol.Error
	sub.Witness, oe = s.srv.guard.Check(s.credentials.id, auth.ActionSub, sub.Subject)
	switch {
	case oe == nil || sub.Ended():
		return false
	case rights.IsRefusal(oe):
		s.Forbid(sub)
	default:
		s.Suspend(sub)
	}
	return true
}

// recheckRead checks an op again that may have waited for its topic.
func (s *session) recheckRead(op *rights.Request) *protocol.Error {
	if s.srv.cfg.Tables == nil {
		return nil
	}
	return s.srv.guard.CheckRead(op.By, op.Subject)
}
