package wsedge

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/presence"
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
	// replacedHoldRetry is when a client should hold a key again that another connection has replaced.
	replacedHoldRetry = time.Second

	// The grace periods of keys whose client is expected to connect again.
	brokenGrace   = 5 * time.Second  // the connection has ended without a close frame, or with closeReconnecting
	sentAwayGrace = 20 * time.Second // the node has told the client to connect again after a random delay
	// closeReconnecting is the close code of a client that replaces its connection.
	closeReconnecting = 4000
)

// holdings is what a session has from its first hold on. The session's lock guards it.
type holdings struct{ list []*hold }

// A hold is a subject that a session holds. It is an access.
type hold struct {
	key  string // in Kafka
	text string // the subject, as the client has named it

	// Guarded by the session's lock.
	permission rights.Grant
	keys       removals.Dependencies
}

func (h *hold) request() (string, protocol.Subject) {
	parsed, _ := protocol.ParseSubject(h.text) // It was parsed before.
	return auth.ActionPub, parsed
}

func (h *hold) question() (string, string)           { return auth.ActionPub, h.text }
func (h *hold) grant() *rights.Grant                 { return &h.permission }
func (h *hold) dependencies() *removals.Dependencies { return &h.keys }
func (h *hold) ended(s *session) bool                { return s.findHold(h.text) != h }
func (h *hold) deny(s *session)                      { s.unhold(h, protocol.CodeForbidden, 0) }
func (h *hold) suspend(s *session)                   { s.unhold(h, protocol.CodeUnavailable, rights.RetryPause) }

// endForOtherUser takes the hold away because a token of another user has replaced before. Records carry their
// user's name, so no hold passes to another user. The lock is held. The caller must call Enqueue.
func (h *hold) endForOtherUser(s *session, before *auth.Identity) {
	var retry time.Duration
	if before == nil { // The same person has logged in, and may hold the subject again at once.
		retry = time.Millisecond
	}
	s.unhold(h, protocol.CodeOtherUser, retry)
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

// mayHoldNow checks a hold's subject and size, and the rates of its session and its user.
func (s *session) mayHoldNow(op *rights.Request) *protocol.Error {
	if oe := s.srv.checkHoldTopic(op.Subject.Topic); oe != nil {
		return oe
	}
	if len(op.Value) > maxHoldValue || len(op.Subject.Key) > maxHoldKey {
		return &protocol.Error{
			Code:    protocol.CodeTooLarge,
			Message: "a hold must have at most " + strconv.Itoa(maxHoldValue) + " bytes of value and " + strconv.Itoa(maxHoldKey) + " bytes of key",
		}
	}
	return s.checkPublishRates(op)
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

// hold carries out a hold with a value that is allowed, and answers it.
func (s *session) hold(cpu *sched.Permit, op *rights.Request) *protocol.Error {
	cpu.Await(s.srv.crew.Context)
	if oe := s.renewGrant(s.srv.crew.Context, cpu, op); oe != nil {
		return oe
	}
	s.Lock()
	defer s.Enqueue()
	defer s.Unlock()
	if s.Ending() {
		return nil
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
	if oe := s.authorize(h); oe != nil { // A key may have been removed since checkOp.
		return oe
	}
	if err := service.Hold(h.key, op.Value, userOf(op.By), s); err != nil {
		return protocol.Unavailable(err.Error()+"; send it again", err)
	}
	if s.holds == nil {
		s.holds = new(holdings)
	}
	if isNew {
		s.holds.list = append(s.holds.list, h)
		if op.Previous.Kind == protocol.KeySubject && op.Previous.Topic == op.Subject.Topic {
			service.Replace(string(op.Previous.Key), h.key)
		}
	}
	s.setGrant(h, op.Grant)
	whole := protocol.Subject{Kind: protocol.KeySubject, Topic: op.Subject.Topic, Key: []byte(h.key)}
	s.SendLocked(protocol.Held{ID: op.ID, Subject: whole.String(), Warnings: op.Warnings})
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
	s.Send(protocol.Held{ID: op.ID, Warnings: op.Warnings})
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

// closedByClient deletes the keys of a client that leaves on purpose, without a grace period.
func (s *session) closedByClient(code int) {
	if code != closeReconnecting {
		s.Lock()
		s.releaseAll()
		s.Unlock()
	}
}

// endHolds ends the holds of a connection that ends. If the client is expected to connect again, their keys stay
// for a grace period, so that it does not look offline in between. The lock is held.
func (s *session) endHolds() {
	grace := brokenGrace
	switch s.CloseCode() {
	case 0:
	case 1001, 4008: // The node is going away, or the client was too slow.
		grace = sentAwayGrace
	default: // The node has ended the connection for a reason such as a revoked token.
		s.releaseAll()
	}
	for _, h := range s.held() {
		s.srv.cfg.Presence.ReleaseAfter(h.key, grace)
	}
	s.holds = nil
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
	switch {
	case errors.Is(err, presence.ErrReplaced): // A client that gets this still uses the connection.
		code, retry = protocol.CodeUnavailable, replacedHoldRetry
	case code == protocol.CodeLimit || code == protocol.CodeForbidden:
		retry = refusedHoldRetry
	}
	s.Lock()
	if i := slices.IndexFunc(s.held(), func(h *hold) bool { return h.key == key }); i >= 0 {
		s.unhold(s.held()[i], code, retry)
	}
	s.Unlock()
	s.Enqueue()
}
