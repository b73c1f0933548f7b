package wsedge

import (
	"slices"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file decides which keys a session may hold, and for how long. Package presence keeps them in
// Kafka.

const (
	maxHolds     = 16      // of a session
	maxHoldValue = 1 << 10 // bytes
	maxHoldKey   = 512     // bytes of the subject's key
	// refusedHoldRetry is when a client should try again if Kafka or the user's share has refused its value.
	refusedHoldRetry = 30 * time.Second
)

// holdings is what a session has from its first hold on.
type holdings struct {
	pace limits.Rate // owned by the reader

	// Guarded by the session's lock.
	list   []*hold
	asking bool // a goroutine is asking the Decider
}

// A hold is a subject that a session holds.
type hold struct {
	key  string // in Kafka
	text string // the subject, as the client has named it

	// Guarded by the session's lock.
	grant   rights.Grant
	witness auth.Witness // zero until checkHolds has seen the hold
}

func (h *hold) subject() protocol.Subject {
	parsed, _ := protocol.ParseSubject(h.text) // it was parsed before
	return parsed
}

// held returns the session's holds. The lock is held.
func (s *session) held() []*hold {
	if s.holds == nil {
		return nil
	}
	return s.holds.list
}

// findHold returns the hold of a subject, or nil. The lock is held.
func (s *session) findHold(text string) *hold {
	for _, h := range s.held() {
		if h.text == text {
			return h
		}
	}
	return nil
}

// hold carries out a hold with a value. Only the reader calls it.
func (s *session) hold(op *rights.Request) *protocol.Error {
	s.Lock()
	if s.holds == nil {
		s.holds = new(holdings)
	}
	s.Unlock()
	op.By = s.identity()
	oe := s.mayHold(op)
	if oe == nil {
		op.Grant, oe = s.srv.guard.Ask(s.srv.crew.Context, op.By, s.Name(), auth.ActionPub, op.Text)
	}
	if oe == nil {
		s.Lock()
		oe = s.takeHold(op)
		s.Unlock()
		s.Enqueue()
	}
	s.auditOp(audit.Hold, op, oe)
	return oe
}

// mayHold checks the client's rights first, so that the other answers tell nothing to a stranger.
func (s *session) mayHold(op *rights.Request) *protocol.Error {
	if oe := s.srv.guard.CheckWrite(op.By, op.Subject); oe != nil {
		return oe
	}
	if oe := s.srv.checkHoldTopic(op.Subject.Topic); oe != nil {
		return oe
	}
	if len(op.Value) > maxHoldValue || len(op.Subject.Key) > maxHoldKey {
		return &protocol.Error{
			Code:    protocol.CodeTooLarge,
			Message: "a hold must have at most " + strconv.Itoa(maxHoldValue) + " bytes of value and " + strconv.Itoa(maxHoldKey) + " bytes of key",
		}
	}
	wait := s.holds.pace.Allow(mono.Now(), 1, s.srv.limits.SessionPublishes)
	if wait > 0 {
		s.srv.limits.Reached(limits.SessionPublishes)
	} else {
		wait = s.srv.users.AllowPublish(op.By, s.addr)
	}
	if wait > 0 {
		return &protocol.Error{Code: protocol.CodeRateLimited, Message: "too many holds and publishes in a second; send it again", Retry: max(wait, time.Millisecond)}
	}
	return nil
}

// checkHoldTopic returns why nothing can be held in a topic, or nil.
func (srv *Server) checkHoldTopic(topic string) *protocol.Error {
	if srv.cfg.Presence == nil || topic != srv.cfg.Presence.Topic() {
		return protocol.BadSubject("only subjects of the topic that TIDEWIRE_PRESENCE names can be held")
	}
	switch view, ok := srv.cfg.Presence.View(); {
	case !ok:
		return protocol.Unavailable("this node has not found the topic of TIDEWIRE_PRESENCE in Kafka", nil)
	case !view.State: // nobody could find the keys of a node that dies
		return &protocol.Error{Code: protocol.CodeNoState, Message: "the keys of this topic do not fit into the node's memory: raise TIDEWIRE_CACHE_BYTES", Retry: refusedHoldRetry}
	}
	return nil
}

// takeHold makes the session hold a subject, and answers. The lock is held.
func (s *session) takeHold(op *rights.Request) *protocol.Error {
	if s.Ending() {
		return nil
	}
	// The permission may have ended since mayHold, when checkHolds did not know of this hold.
	if oe := s.srv.guard.CheckWrite(op.By, op.Subject); oe != nil {
		return oe
	}
	service := s.srv.cfg.Presence
	h := s.findHold(op.Text)
	isNew := h == nil
	if isNew {
		if len(s.held()) == maxHolds {
			return &protocol.Error{Code: protocol.CodeLimit, Message: "a connection may hold at most " + strconv.Itoa(maxHolds) + " subjects: let go of one"}
		}
		h = &hold{key: service.Key(op.Subject.Key, s.Name()), text: op.Text}
	}
	if err := service.Hold(h.key, op.Value, userOf(op.By), s); err != nil {
		return protocol.Unavailable(err.Error()+"; send it again", err)
	}
	if isNew {
		s.holds.list = append(s.holds.list, h)
	}
	h.grant = op.Grant
	if h.grant.Until != 0 {
		s.WakeAt(h.grant.AskAt)
	}
	whole := protocol.Subject{Kind: protocol.KeySubject, Topic: op.Subject.Topic, Key: []byte(h.key)}
	s.SendLocked(protocol.Held{ID: op.ID, Subject: whole.String()})
	return nil
}

func userOf(id *auth.Identity) string {
	if id == nil {
		return ""
	}
	return id.Subject
}

// letGo carries out a hold without a value. It needs no permission, and succeeds if nothing was held:
// the node may just have taken the hold away.
func (s *session) letGo(op *rights.Request) {
	s.Lock()
	if h := s.findHold(op.Text); h != nil {
		s.release(h)
	}
	s.Unlock()
	s.Send(protocol.Held{ID: op.ID})
}

// release ends a hold. The lock is held.
func (s *session) release(h *hold) {
	s.srv.cfg.Presence.Release(h.key)
	s.holds.list = slices.DeleteFunc(s.holds.list, func(other *hold) bool { return other == h })
}

// releaseAll ends all holds. The lock is held.
func (s *session) releaseAll() {
	for len(s.held()) > 0 {
		s.release(s.held()[0])
	}
}

// unhold takes a hold away and tells the client. retry is 0 if the reason will last. The lock is held.
// The caller must call Enqueue.
func (s *session) unhold(h *hold, reason string, retry time.Duration) {
	s.release(h)
	s.SendLocked(protocol.Unheld{Subject: h.text, Reason: reason, Retry: retry.Milliseconds()})
}

// HoldRefused implements presence.Holder.
func (s *session) HoldRefused(key string, err error) {
	code, retry := publish.ErrorOf(err).Code, time.Duration(0)
	if code == protocol.CodeLimit || code == protocol.CodeForbidden {
		retry = refusedHoldRetry
	}
	s.Lock()
	if i := slices.IndexFunc(s.held(), func(h *hold) bool { return h.key == key }); i >= 0 {
		s.unhold(s.held()[i], code, retry)
	}
	s.Unlock()
	s.Enqueue()
}

// checkHolds takes away the holds that the session's credentials no longer allow, and reports whether
// there were any. The lock is held. After true the caller must call Enqueue.
func (s *session) checkHolds(losses *auth.Losses) (ended bool) {
	before := len(s.held())
	for _, h := range slices.Clone(s.held()) {
		var oe *protocol.Error
		if losses.Touch(h.witness) {
			h.witness, oe = s.srv.guard.Check(s.credentials.id, auth.ActionPub, h.subject())
		}
		switch {
		case oe == nil:
		case oe.Retry > 0:
			s.unhold(h, protocol.CodeUnavailable, oe.Retry)
		case oe.Code == protocol.CodeLimit: // the check needs too many keys of the tables
			s.unhold(h, oe.Code, 0)
		default:
			s.unhold(h, protocol.CodeForbidden, 0)
		}
	}
	return len(s.held()) < before
}

// adoptHolds decides about the holds after the session has got a new token in place of before. Records
// carry their user's name, so no hold passes to another user. The lock is held. The caller must call
// Due and Enqueue.
func (s *session) adoptHolds(before *auth.Identity) {
	s.checkHolds(auth.AnyLoss())
	for _, h := range slices.Clone(s.held()) {
		switch {
		case userOf(before) == userOf(s.credentials.id):
			h.grant.AskAt = 0 // the Decider has not judged the new token's claims
		case before == nil: // the same person has logged in, and may hold it again at once
			s.unhold(h, protocol.CodeOtherUser, time.Millisecond)
		default:
			s.unhold(h, protocol.CodeOtherUser, 0)
		}
	}
}

// checkHoldGrants takes away the holds for which the Decider's permission is over, and asks again
// about those whose permission ends soon. The lock is held. The caller must call Enqueue.
func (s *session) checkHoldGrants() {
	if s.srv.cfg.Decider == nil {
		return
	}
	now := mono.Milliseconds()
	var due []*hold
	for _, h := range slices.Clone(s.held()) {
		switch {
		case h.grant.Ended(now):
			s.unhold(h, protocol.CodeUnavailable, rights.RetryPause)
		case now < h.grant.AskAt:
			s.WakeAt(min(h.grant.AskAt, h.grant.Until))
		default:
			due = append(due, h)
			s.WakeAt(h.grant.Until)
		}
	}
	if len(due) > 0 && !s.holds.asking {
		s.holds.asking = true
		id := s.credentials.id
		s.srv.crew.TryGo(func() { s.askAboutHolds(id, due) })
	}
}

// askAboutHolds asks the Decider again about holds that it has allowed.
func (s *session) askAboutHolds(id *auth.Identity, due []*hold) {
	s.inParallel(len(due), func(i int) bool {
		h := due[i]
		q := rights.Question(id, s.Name(), auth.ActionPub, h.text)
		q.Fresh = true
		d, err := s.srv.cfg.Decider.Decide(s.srv.crew.Context, q)
		s.Lock()
		defer s.Unlock()
		switch {
		case s.findHold(h.text) != h || s.credentials.id != id: // a new token has its own questions
		case err != nil:
			h.grant.AskAt = mono.Milliseconds() + rights.RetryPause.Milliseconds()
		case d.Allow:
			h.grant = s.srv.guard.GrantFor(d)
		default:
			s.unhold(h, protocol.CodeForbidden, 0)
		}
		return !s.Ending()
	})
	s.Lock()
	s.holds.asking = false
	s.checkHoldGrants()
	s.Unlock()
	s.Enqueue()
}
