package wsedge

import (
	"cmp"
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/internal/outcome"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// credentials are the identity for which a session acts, and when it ends. A session has
// credentials if tokens or a Decider are used (Config.Auth, Config.Decider). Otherwise the pointer
// is nil.
//
// Invariant I8, that nobody gets records without a right to them, depends on one lock: that of the
// session's subscriber. Rights change only with the lock held, and Forbid then ends the
// subscriptions that they no longer cover. A turn holds the same lock from its first look into the
// cache until the socket has taken the bytes, so it reads nothing for a subscription that has
// ended. One case remains: the socket has taken only a part of a frame. If the right to its
// subscription is lost then, the connection is cut, and the client reconnects for what it may still
// read.
type credentials struct {
	// All guarded by the session's lock.
	id *auth.Identity // nil: no token yet
	// warnAt is when to warn the client that its token expires, in unix milliseconds. 0: never, or
	// it was warned.
	warnAt int64
	// expiresAt is when the token expires and the session ends, in unix milliseconds. 0: never.
	expiresAt int64
	// authBy is when the session ends if the client has not shown its token, by mono.Milliseconds.
	// 0: never.
	authBy int64

	// checked is the last removal that recheckRemovals has handled for all of the session's accesses.
	checked removals.Version

	// See decide.go.

	// nextAsk is when to check the Decider's permissions, by mono.Milliseconds. 0: there are none.
	nextAsk int64
	asking  bool // a goroutine is asking the Decider
}

const (
	// maxWarning: a client is warned this long before its token expires. If the token is valid for
	// less than five minutes, the client is warned when a fifth of that time is left.
	maxWarning = time.Minute
	// maxSleep is the longest time between two looks at the clock. Tokens expire by the time of
	// day, which can be set, and which continues while a machine sleeps.
	maxSleep = time.Minute
)

// Reasons of a bye with close code 4001.
const (
	byeExpired         = "expired"
	byeRevoked         = "revoked"
	byeUnauthenticated = "unauthenticated"
)

// admit gives a session its credentials, unless its user has too many sessions. Call it before the
// session is registered. id is nil if the client has shown no token.
func (s *session) admit(id *auth.Identity) *protocol.Error {
	cfg := &s.srv.cfg
	if cfg.Auth != nil || cfg.Decider != nil {
		s.credentials, s.Revocable = new(credentials), true
	}
	if s.srv.removals != nil {
		s.credentials.checked = s.srv.removals.Version()
	}
	s.Lock()
	defer s.Unlock()
	if oe := s.assignUser(id); oe != nil || s.credentials == nil {
		return oe
	}
	if id != nil {
		s.credentials.setIdentity(id)
	} else if s.mustAuthenticate() {
		s.credentials.authBy = mono.Milliseconds() + cfg.Limits.HandshakeTimeout.Milliseconds()
	}
	return nil
}

// setIdentity makes the session act for another identity.
func (c *credentials) setIdentity(id *auth.Identity) {
	c.id, c.warnAt, c.expiresAt, c.authBy = id, 0, 0, 0
	if !id.Expires.IsZero() {
		c.expiresAt = id.Expires.UnixMilli()
		left := time.Until(id.Expires)
		c.warnAt = c.expiresAt - min(maxWarning, left/5).Milliseconds()
	}
}

// mustAuthenticate reports whether the client must show a token before anything else.
func (s *session) mustAuthenticate() bool {
	return s.srv.cfg.Auth != nil && s.srv.cfg.Anonymous.Empty() && s.credentials.id == nil
}

// identity returns the identity for which the session acts, or nil.
func (s *session) identity() *auth.Identity {
	s.Lock()
	defer s.Unlock()
	if s.credentials == nil {
		return nil
	}
	return s.credentials.id
}

// checkOp returns why an op is refused, or nil. It checks rights first, then limits, and asks the
// Decider last: so the Decider gets no more questions than the session's limits allow. It may acquire
// cpu, which the caller must release.
func (s *session) checkOp(cpu *sched.Permit, op *rights.Request) *protocol.Error {
	alone := queuedOp{Request: *op}
	oe := s.checkInTurn(cpu, &alone)
	*op = alone.Request
	return oe
}

// checkInTurn is checkOp for an op whose turn has come. Its rights are checked now even if it has been queued, because
// they may have changed while it waited.
func (s *session) checkInTurn(cpu *sched.Permit, op *queuedOp) *protocol.Error {
	oe := s.checkRights(cpu, &op.Request)
	action := actionOf(&op.Request)
	if action == "" {
		return oe
	}
	switch {
	case oe != nil, op.after != nil: // A sub that follows an unsub in the background is checked after that.
	case op.Kind == protocol.OpSub:
		oe = s.MaySubscribe(op.Text)
	default:
		oe = s.checkWriteOnce(op)
	}
	switch {
	case oe != nil || s.srv.cfg.Decider == nil:
	case op.queue != nil:
		oe = op.queue.awaitAnswer(cpu.UntilWait(s.srv.crew.Context), op)
	default:
		oe = s.askDecider(cpu.UntilWait(s.srv.crew.Context), &op.Request)
	}
	outcome.OfAccess(s.tracker(), s.addr, op.By, action, op.Subject.Topic, oe)
	return oe
}

// checkWriteOnce checks the content and the rates of a publish or a hold. A second call returns the same result, so
// that a queued op counts once in the rates.
func (s *session) checkWriteOnce(op *queuedOp) *protocol.Error {
	switch {
	case op.isCounted:
	case op.Kind == protocol.OpPub:
		op.refusal = s.mayPublishNow(&op.Request)
	case op.Kind == protocol.OpHold && op.Value != nil:
		op.refusal = s.mayHoldNow(&op.Request)
	}
	op.isCounted = true
	return op.refusal
}

// checkRights refuses an op to which the client has no right, and sets op.By. It may acquire cpu.
func (s *session) checkRights(cpu *sched.Permit, op *rights.Request) *protocol.Error {
	if op.Reads() && s.srv.cfg.Tables != nil { // A rule may go through auth.MaxVisits keys.
		cpu.Await(s.srv.crew.Context)
	}
	if s.credentials == nil {
		return nil
	}
	id := s.identity()
	op.By = id
	switch action := actionOf(op); {
	case action != "":
		_, oe := s.srv.guard.Check(id, action, op.Subject)
		return oe
	case op.Kind == protocol.OpUnsub && id == nil && s.srv.cfg.Auth != nil && s.srv.cfg.Anonymous.Empty():
		return rights.ForbiddenError(id, "do anything")
	}
	return nil
}

// recheckPublish checks a publish again that has waited for its turn. Meanwhile its token may have expired or
// been revoked, or the session may have lost the permission.
func (s *session) recheckPublish(ctx context.Context, op *rights.Request) *protocol.Error {
	if s.credentials == nil {
		return nil
	}
	oe := s.mayStillPublish(op)
	if oe != nil || s.srv.cfg.Decider == nil {
		return oe
	}
	oe = s.askDecider(ctx, op)
	if current := s.identity(); oe == nil && current != op.By {
		_, oe = s.srv.guard.Ask(ctx, current, s.Name(), auth.ActionPub, op.Text)
	}
	if oe != nil {
		return oe
	}
	// Usually the Decider's answer is cached. If not, the permission may have ended while it was asked.
	return s.mayStillPublish(op)
}

// mayStillPublish checks a waiting publish against the session's current token and the rules. A renewed token
// takes the publish over, as it does subscriptions and holds. A token of another user does not: the record
// carries its author's name, so then both users need the permission.
func (s *session) mayStillPublish(op *rights.Request) *protocol.Error {
	guard, current := s.srv.guard, s.identity()
	if isSameUser(op.By, current) && !guard.IsRevoked(op.By) {
		op.By = current
	}
	oe := cmp.Or(guard.Invalid(op.By), guard.CheckWrite(op.By, op.Subject))
	if oe == nil && current != op.By {
		oe = cmp.Or(guard.Invalid(current), guard.CheckWrite(current, op.Subject))
	}
	return oe
}

// isSameUser reports whether two tokens name the same user. Either may be nil.
func isSameUser(a, b *auth.Identity) bool {
	return a != nil && b != nil && a.Subject != "" && a.Subject == b.Subject
}

// authenticate carries out an auth. Only the reader calls it.
func (s *session) authenticate(op *rights.Request) *protocol.Error {
	if s.srv.cfg.Auth == nil {
		s.Send(protocol.Authed{ID: op.ID, Warnings: op.Warnings})
		return nil
	}
	s.chargeFrames(authFrames)
	s.srv.api.WarnPlaintextToken(s.plaintextRemedy, s.addr, "")
	id, oe := s.srv.guard.Identify(rights.WithUser(s.srv.crew.Context, rights.UserOf(s.identity(), s.addr)), op.Token)
	outcome.OfToken(s.tracker(), s.addr, op.Token, oe)
	if oe == nil && op.OnlyUser != "" && op.OnlyUser != id.Subject {
		oe = &protocol.Error{Code: protocol.CodeOtherUser, Message: "the token names another user than the field user does; nothing has changed: open a new connection for that user"}
	}
	if oe == nil {
		allowed := s.grantsFor(id)
		s.Lock()
		oe = s.assignUser(id)
		s.Unlock()
		if oe == nil {
			s.adopt(&op.Op, id, allowed)
			return nil
		}
	}
	if id != nil {
		op.By = id
	}
	s.auditOp(audit.Auth, op, oe)
	if oe.Code != protocol.CodeUnauthenticated {
		return oe
	}
	oe.ID = op.ID
	s.sendError(oe)
	if s.identity() == nil {
		if op.Kind == protocol.OpConnect && oe.Expired {
			return nil // the SDK sends a new token
		}
		s.srv.metrics.ended.WithLabelValues(byeUnauthenticated).Inc()
		s.Close(4001, byeUnauthenticated, "the token was refused")
	} else {
		s.countBad() // its previous token is still valid
	}
	return nil
}

// adopt replaces the rights of a session and ends the accesses that they do not cover. allowed
// is the result of grantsFor.
func (s *session) adopt(op *protocol.Op, id *auth.Identity, allowed map[access]rights.Grant) {
	s.Lock()
	if s.Ending() {
		s.Unlock()
		return
	}
	before := s.credentials.id
	s.credentials.setIdentity(id)
	s.SendLocked(protocol.Authed{
		ID: op.ID, Expires: s.credentials.expiresAt, RenewAt: s.credentials.warnAt,
		User: &id.Subject, UserClaim: id.UserClaim, Warnings: op.Warnings,
	})
	for a := range s.accesses() {
		grant, ok := allowed[a]
		h, isHold := a.(*hold)
		switch {
		case s.reauthorize(a):
		case isHold && userOf(before) != userOf(id):
			h.endForOtherUser(s, before)
		case s.srv.cfg.Decider != nil && !ok:
			a.deny(s)
		case ok && grant.Until == 0:
			a.suspend(s)
		default:
			s.setGrant(a, grant)
		}
	}
	// A subscription that has ended may have left a part of a frame for the socket.
	s.Withhold(func(sub *delivery.Subscription) bool { return s.authorize(readAccess{sub}) != nil })
	s.Due()
	s.Unlock()
	s.Enqueue()
	s.checkRevoked()
}

// endWith closes a session whose client has lost all rights. The lock is held. The caller must call
// Enqueue.
func (s *session) endWith(reason string) {
	if !s.Ending() {
		s.srv.metrics.ended.WithLabelValues(reason).Inc()
		s.srv.log.Debug().Str("session", s.Name()).Str("reason", reason).Msg("token ended")
		s.CloseLocked(4001, reason, reason)
	}
	s.Withhold(func(*delivery.Subscription) bool { return true })
}

// checkExpiry sends the warning before the token expires, closes the session when its time is over,
// and sets when it must run again. The lock is held. The caller must call Enqueue.
func (s *session) checkExpiry() {
	c := s.credentials
	if c == nil || s.Ending() {
		return
	}
	if c.authBy != 0 {
		if mono.Milliseconds() >= c.authBy {
			s.endWith(byeUnauthenticated)
			return
		}
		s.WakeAt(c.authBy)
	}
	if s.AskAt(0); c.expiresAt == 0 {
		return
	}
	now, next := time.Now().UnixMilli(), c.expiresAt
	if now >= c.expiresAt {
		s.endWith(byeExpired)
		return
	}
	if c.warnAt != 0 {
		if now >= c.warnAt {
			c.warnAt = 0
			s.SendLocked(protocol.Expiring{Expires: c.expiresAt})
		} else {
			next = c.warnAt
		}
	}
	s.AskAt(next)
	s.WakeAt(mono.Milliseconds() + min(next-now, maxSleep.Milliseconds()))
}

// Due implements delivery.Owner.
func (s *session) Due() {
	s.checkExpiry()
	s.checkGrants()
}

// checkRevoked ends the session if its token has been revoked. Call it after the session has
// adopted the token. Then no revocation is missed: an earlier one is seen here, and for a later one
// EndSessions finds the session with its token.
func (s *session) checkRevoked() {
	if id := s.identity(); id != nil && s.srv.guard.IsRevoked(id) {
		s.endIf(func(other *auth.Identity) bool { return other == id })
	}
}

// EndSessions ends all sessions and event streams whose identity matches: with a bye for the reason
// revoked, and close code 4001. After it returns, nothing else is written to them. Sessions without
// a token stay. Record the revocation where Config.Revoked finds it before you call EndSessions, so
// that no new session is accepted meanwhile.
//
// match is called without a lock held, perhaps more than once for a session. Any goroutine may call
// EndSessions.
func (srv *Server) EndSessions(match func(*auth.Identity) bool) {
	if srv.cfg.Auth == nil {
		return
	}
	_ = srv.eachSession(context.Background(), func(s *session) { s.endIf(match) })
}

func (s *session) endIf(match func(*auth.Identity) bool) {
	for {
		id := s.identity()
		if id == nil || !match(id) {
			return
		}
		s.Lock()
		same := s.credentials.id == id
		if same {
			s.endWith(byeRevoked)
		}
		s.Unlock()
		if same {
			s.Enqueue()
			return
		}
	}
}

// assignUser counts the session and its subscriptions for the user of id, and no longer for the
// previous user. Only the reader calls it, with the lock held.
func (s *session) assignUser(id *auth.Identity) *protocol.Error {
	next := rights.UserOf(id, s.addr)
	if id == nil && s.mustAuthenticate() {
		next = rights.User{}
	}
	quota := s.srv.users.Quota(id)
	if next != s.User {
		if oe := s.srv.users.Move(s.User, next, quota, s.Subscribed()); oe != nil {
			return oe
		}
	}
	s.User, s.userBytes = next, quota.Bytes
	return nil
}

// clearUser stops counting the session for a user. The lock is held.
func (s *session) clearUser() {
	_ = s.srv.users.Move(s.User, rights.User{}, auth.Quota{}, s.Subscribed())
	s.User = rights.User{}
}

// Subscribes implements delivery.Owner.
func (s *session) Subscribes(n int) *protocol.Error {
	var id *auth.Identity
	if s.credentials != nil {
		id = s.credentials.id
	}
	return s.srv.users.AllowSubscriptions(s.User, s.srv.users.Quota(id), n)
}
