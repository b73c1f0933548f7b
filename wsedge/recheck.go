package wsedge

import (
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/delivery"
)

// This file ends what a rule no longer allows after a table has lost a key. That happens in two places:
//
//   - Before a flush writes records that a rule allows, it checks whether one of the rule's keys was removed
//     (ReauthorizeSubscription). The node reports a removal before any reader can see a record that it has
//     applied with or after it, so no such record is delivered (guarantee I8).
//   - One goroutine goes through all sessions after removals, so that idle subscriptions and holds end too.
//
// Neither needs a cache of decisions, which could be wrong, or an index from keys to subscriptions.

const (
	// restFactor is how many times as long as a pass has taken the goroutine rests after it, so that a
	// table that keeps changing costs a tenth of a core.
	restFactor = 9
	// maxRest limits that, so that access ends within a second also where passes are long.
	maxRest = 500 * time.Millisecond
)

// KeyLost reports that Config.Tables no longer has a key of a topic. A nil key means that it may lack any key,
// or be less sure of it, or fail. Call it before the cache gets a record that must not be delivered by that key.
// KeyLost never waits, and keeps no key. Any goroutine may call it.
func (srv *Server) KeyLost(topic string, key []byte) {
	if srv.removals == nil {
		return
	}
	srv.removals.Add(topic, key)
	select {
	case srv.removed <- struct{}{}:
	default:
	}
}

// ReauthorizeSubscription is called by a flush, with the lock held, after it has collected records of a
// subscription that a rule allows and before it writes them.
func (s *session) ReauthorizeSubscription(sub *delivery.Subscription) (allowed bool) {
	return !s.srv.removals.Affects(sub.Witness, s.credentials.checked) || !s.reauthorize(readAccess{sub})
}

// recheckSessions runs until the server closes.
func (srv *Server) recheckSessions() {
	ctx := srv.crew.Context
	for {
		select {
		case <-srv.removed:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		_ = srv.eachSession(ctx, func(s *session) {
			s.Lock()
			ended := s.recheckRemovals()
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

// recheckRemovals ends what the session may no longer do after the removals since its last call, and reports
// whether there was anything. The lock is held. After true the caller must call Enqueue.
func (s *session) recheckRemovals() (ended bool) {
	log := s.srv.removals
	if log == nil {
		return false
	}
	since := s.credentials.checked
	s.credentials.checked = log.Version()
	for a := range s.accesses() {
		if log.Affects(*a.dependencies(), since) && s.reauthorize(a) {
			ended = true
		}
	}
	// A subscription that has ended may have left a part of a frame for the socket.
	s.Withhold(func(sub *delivery.Subscription) bool {
		return log.Affects(sub.Witness, since) && s.authorize(readAccess{sub}) != nil
	})
	return ended
}
