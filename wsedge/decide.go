package wsedge

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file asks Config.Decider whether a client may do what its rights allow. If its token has no
// claim about rights (auth.Identity.NoRightsClaim), the Decider alone decides. Its permission holds
// for a limited time. Before it ends, the Decider is asked again about subscriptions, and about
// histories that are still being sent. After a refusal they end in the same way as when the client
// loses its rights (Subscriber.Forbid). After an error the question is repeated until the last
// permission ends. Then delivery stops too, but the client is told to ask again (Subscriber.Suspend):
// after a refusal it would give up, and delete what it has stored.

const (
	// askers is how many questions a session asks at the same time.
	askers = 8
	// maxAskers limits the extra goroutines that ask, for all sessions together. Without the limit
	// they would pile up while the Decider does not answer.
	maxAskers = 1024
)

// askDecider asks the Decider about an op of the session.
func (s *session) askDecider(ctx context.Context, op *rights.Request) (oe *protocol.Error) {
	switch {
	case s.srv.cfg.Decider == nil:
	case op.Reads():
		// op.Text may name only a part of the subject.
		op.Grant, oe = s.srv.guard.Ask(ctx, op.By, s.Name(), auth.ActionSub, op.Subject.String())
	case op.Kind == protocol.OpPub:
		_, oe = s.srv.guard.Ask(ctx, op.By, s.Name(), auth.ActionPub, op.Text)
	}
	return oe
}

// checkGrantsBy makes sure that permissions are checked at this time or earlier, by
// mono.Milliseconds. The lock is held.
func (s *session) checkGrantsBy(at int64) {
	if c := s.credentials; c.nextAsk == 0 || at < c.nextAsk {
		c.nextAsk = max(1, at)
	}
	s.WakeAt(s.credentials.nextAsk)
}

// checkGrants ends the subscriptions whose permission is over, and asks again about those whose
// permission ends soon. The lock is held. The caller must call Enqueue.
func (s *session) checkGrants() {
	c := s.credentials
	if c == nil || c.nextAsk == 0 || s.Ending() {
		return
	}
	now := mono.Milliseconds()
	if now < c.nextAsk {
		s.WakeAt(c.nextAsk)
		return
	}
	next := int64(0)
	var due []*delivery.Subscription
	for sub := range s.Readings() {
		at := sub.Grant.Until
		switch {
		case at == 0:
			continue
		case now >= at:
			s.Suspend(sub)
			continue
		case now < sub.Grant.AskAt:
			at = min(at, sub.Grant.AskAt)
		case !c.asking:
			due = append(due, sub)
		}
		if next == 0 || at < next {
			next = at
		}
	}
	if c.nextAsk = next; next != 0 && !s.Ending() {
		s.WakeAt(next)
	}
	if len(due) == 0 || s.Ending() {
		return
	}
	c.asking = true
	id := c.id
	s.srv.crew.TryGo(func() { s.askAgain(id, due) })
}

// askAgain asks the Decider again about subscriptions that it has allowed.
func (s *session) askAgain(id *auth.Identity, due []*delivery.Subscription) {
	s.askAll(id, due, true, func(sub *delivery.Subscription, d auth.Decision, err error) {
		s.Lock()
		switch {
		case sub.Ended() || s.credentials.id != id: // a new token has its own questions
		case err != nil:
			sub.Grant.AskAt = mono.Milliseconds() + rights.RetryPause.Milliseconds()
		case d.Allow:
			sub.Grant = s.srv.guard.GrantFor(d)
		default:
			s.Forbid(sub)
		}
		s.Unlock()
		s.Enqueue()
	})
	s.Lock()
	s.credentials.asking = false
	s.credentials.nextAsk = 1 // check all of them
	s.checkGrants()
	s.Unlock()
	s.Enqueue()
}

// askAll asks about each of the subscriptions and calls use with each answer. It stops early when
// the session ends.
func (s *session) askAll(id *auth.Identity, subs []*delivery.Subscription, fresh bool, use func(*delivery.Subscription, auth.Decision, error)) {
	s.inParallel(len(subs), func(i int) bool {
		if s.isClosing() {
			return false
		}
		q := rights.Question(id, s.Name(), auth.ActionSub, subs[i].Subject.String())
		q.Fresh = fresh
		d, err := s.srv.cfg.Decider.Decide(s.srv.crew.Context, q)
		use(subs[i], d, err)
		return true
	})
}

// inParallel calls ask for n questions, in order and several at the same time, until ask returns
// false. Each question has its own time limit. There is none for all together, because then the
// last questions would be refused for lack of time.
func (s *session) inParallel(n int, ask func(i int) bool) {
	var next atomic.Int64
	one := func() {
		for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
			if !ask(int(i)) {
				next.Store(int64(n))
			}
		}
	}
	var wg sync.WaitGroup
	for range min(askers, n) - 1 {
		if s.srv.cfg.Decider == nil || !s.srv.askers.Acquire(1, maxAskers) {
			break
		}
		wg.Go(func() {
			defer s.srv.askers.Release(1)
			one()
		})
	}
	one()
	wg.Wait()
}

// grantsFor asks about all subscriptions of the session on behalf of id, its next identity, and
// returns those that are not refused. A zero Grant means that there is neither an answer nor an earlier
// permission. Meanwhile the session keeps its previous permissions.
func (s *session) grantsFor(id *auth.Identity) map[*delivery.Subscription]rights.Grant {
	if s.srv.cfg.Decider == nil {
		return nil
	}
	s.Lock()
	subs := make([]*delivery.Subscription, 0, s.Subscribed())
	for sub := range s.Subscriptions() {
		if !rights.IsRefusal(s.srv.guard.CheckRead(id, sub.Subject)) {
			subs = append(subs, sub)
		}
	}
	s.Unlock()
	var mu sync.Mutex
	allowed := make(map[*delivery.Subscription]rights.Grant, len(subs))
	s.askAll(id, subs, false, func(sub *delivery.Subscription, d auth.Decision, err error) {
		var grant rights.Grant
		switch {
		case err != nil:
			grant = s.lastGrant(sub, id)
		case d.Allow:
			grant = s.srv.guard.GrantFor(d)
		}
		if err != nil || d.Allow {
			mu.Lock()
			allowed[sub] = grant
			mu.Unlock()
		}
	})
	return allowed
}

// lastGrant returns for how long the last permission for a subscription holds while the Decider
// does not answer for the session's next token. A permission of another user is worth nothing. One
// that was given without a token also holds for the user who logs in. The Decider has not judged
// the new token's claims yet, so the permission ends no later than with the old token.
func (s *session) lastGrant(sub *delivery.Subscription, next *auth.Identity) rights.Grant {
	s.Lock()
	defer s.Unlock()
	id, grant, now := s.credentials.id, sub.Grant, mono.Milliseconds()
	if id != nil && (id.Subject == "" || id.Subject != next.Subject) {
		return rights.Grant{}
	}
	if id != nil && !id.Expires.IsZero() {
		grant.Until = min(grant.Until, now+time.Until(id.Expires).Milliseconds())
	}
	grant.AskAt = now + rights.RetryPause.Milliseconds()
	return grant
}
