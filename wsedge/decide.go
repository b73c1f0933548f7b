package wsedge

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file asks Config.Decider whether a client may do what its rights allow. If its token has no
// claim about rights (auth.Identity.NoRightsClaim), the Decider alone decides. Its permission holds
// for a limited time. Before it ends, the Decider is asked again about each access. A refusal ends the
// access in the same way as the loss of a right (access.deny). After an error the question is retried
// until the last permission ends. Then the access ends too, but the client is told to retry
// (access.suspend): after a refusal it would give up, and delete what it has stored.

const (
	// askers is how many questions a session asks at the same time.
	askers = 8
	// maxAskers limits the extra goroutines that ask, for all sessions together. Without the limit
	// they would pile up while the Decider does not answer.
	maxAskers = 1024
)

// askDecider asks the Decider about an op of the session. Config.Decider must be set.
func (s *session) askDecider(ctx context.Context, op *rights.Request) (oe *protocol.Error) {
	waitctx.Announce(ctx) // A Decider may wait without its context.
	action, subject := questionOf(op)
	if action != "" {
		op.Grant, oe = s.srv.guard.Ask(ctx, op.By, s.Name(), action, subject)
	}
	return oe
}

// questionOf returns what the Decider is asked about an op. The action is empty if the op needs no permission.
func questionOf(op *rights.Request) (action, subject string) {
	action = actionOf(op)
	if action == auth.ActionSub { // op.Text may name only a part of the subject.
		return action, op.Subject.String()
	}
	return action, op.Text
}

// renewGrant asks again if the Decider's permission has ended while an op waited. That releases cpu, which may be nil.
// The op must not wait for it again, or the next permission might end too.
func (s *session) renewGrant(ctx context.Context, cpu *sched.Permit, op *rights.Request) *protocol.Error {
	if !op.Grant.Ended(mono.Milliseconds()) {
		return nil
	}
	cpu.Release()
	return s.askDecider(ctx, op)
}

// setGrant gives an access the Decider's permission, and schedules its renewal. Without a Decider the grant is
// zero. The lock is held.
func (s *session) setGrant(a access, grant rights.Grant) {
	*a.grant() = grant
	if grant.Until == 0 {
		return
	}
	c, at := s.credentials, min(grant.AskAt, grant.Until)
	if c.nextAsk == 0 || at < c.nextAsk {
		c.nextAsk = max(1, at)
	}
	s.WakeAt(c.nextAsk)
}

// checkGrants ends the accesses whose permission is over, and asks again about those whose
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
	var due []access
	for a := range s.accesses() {
		grant := a.grant()
		at := grant.Until
		switch {
		case at == 0:
			continue
		case now >= at:
			a.suspend(s)
			continue
		case now < grant.AskAt:
			at = min(at, grant.AskAt)
		case !c.asking:
			due = append(due, a)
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

// askAgain asks the Decider again about accesses that it has allowed.
func (s *session) askAgain(id *auth.Identity, due []access) {
	s.askAll(id, due, true, func(a access, d auth.Decision, err error) {
		s.Lock()
		switch {
		case a.ended(s) || s.credentials.id != id: // a new token has its own questions
		case err != nil:
			a.grant().AskAt = mono.Milliseconds() + rights.RetryPause.Milliseconds()
		case d.Allow:
			*a.grant() = s.srv.guard.GrantFor(d)
		default:
			a.deny(s)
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

// askAll asks about each of the accesses and calls use with each answer. It stops early when the
// session ends.
func (s *session) askAll(id *auth.Identity, all []access, fresh bool, use func(access, auth.Decision, error)) {
	s.inParallel(len(all), func(i int) bool {
		if s.isClosing() {
			return false
		}
		action, subject := all[i].question()
		q := rights.Question(id, s.Name(), action, subject)
		q.Fresh = fresh
		d, err := s.srv.cfg.Decider.Decide(s.srv.crew.Context, q)
		use(all[i], d, err)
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

// grantsFor asks about all accesses of the session on behalf of id, its next identity, and
// returns those that are not refused. A zero Grant means that there is neither an answer nor an earlier
// permission. Meanwhile the session keeps its previous permissions.
func (s *session) grantsFor(id *auth.Identity) map[access]rights.Grant {
	if s.srv.cfg.Decider == nil {
		return nil
	}
	s.Lock()
	var all []access
	for a := range s.accesses() {
		action, subject := a.request()
		if _, oe := s.srv.guard.Check(id, action, subject); !rights.IsRefusal(oe) {
			all = append(all, a)
		}
	}
	s.Unlock()
	var mu sync.Mutex
	allowed := make(map[access]rights.Grant, len(all))
	s.askAll(id, all, false, func(a access, d auth.Decision, err error) {
		var grant rights.Grant
		switch {
		case err != nil:
			grant = s.lastGrant(a, id)
		case d.Allow:
			grant = s.srv.guard.GrantFor(d)
		}
		if err != nil || d.Allow {
			mu.Lock()
			allowed[a] = grant
			mu.Unlock()
		}
	})
	return allowed
}

// lastGrant returns for how long the last permission for an access holds while the Decider
// does not answer for the session's next token. A permission of another user is worth nothing. One
// that was given without a token also holds for the user who logs in. The Decider has not judged
// the new token's claims yet, so the permission ends no later than with the old token.
func (s *session) lastGrant(a access, next *auth.Identity) rights.Grant {
	s.Lock()
	defer s.Unlock()
	id, grant, now := s.credentials.id, *a.grant(), mono.Milliseconds()
	if id != nil && !isSameUser(id, next) {
		return rights.Grant{}
	}
	if id != nil && !id.Expires.IsZero() {
		grant.Until = min(grant.Until, now+time.Until(id.Expires).Milliseconds())
	}
	grant.AskAt = now + rights.RetryPause.Milliseconds()
	return grant
}
