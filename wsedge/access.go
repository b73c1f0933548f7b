package wsedge

import (
	"iter"
	"slices"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// An access is something that a session keeps only for as long as it has the permission: a subscription, a
// history that is still being sent, or a hold. A new token (credentials.go), the webhook's renewal (decide.go)
// and a removed key (recheck.go) treat all of them alike, through this interface.
//
// Implementations are comparable. Except for request and question, their methods need the session's lock, and
// after deny and suspend the caller must call Enqueue.
type access interface {
	// request returns what the session must be allowed to do.
	request() (action string, subject protocol.Subject)
	// question returns the same, with the subject as the Decider gets it.
	question() (action, subject string)
	// grant points to the Decider's permission, which is zero without a Decider.
	grant() *rights.Grant
	// dependencies points to the keys by which a rule allows the access.
	dependencies() *removals.Dependencies

	ended(s *session) bool
	// deny ends the access, and tells the client that it has no permission.
	deny(s *session)
	// suspend ends the access because the node cannot decide now, and tells the client to retry.
	suspend(s *session)
}

// A readAccess is a subscription, or what stands for a history in delivery.Subscriber.Readings.
type readAccess struct{ sub *delivery.Subscription }

func (r readAccess) request() (string, protocol.Subject)  { return auth.ActionSub, r.sub.Subject }
func (r readAccess) question() (string, string)           { return auth.ActionSub, r.sub.Subject.String() }
func (r readAccess) grant() *rights.Grant                 { return &r.sub.Grant }
func (r readAccess) dependencies() *removals.Dependencies { return &r.sub.Witness }
func (r readAccess) ended(*session) bool                  { return r.sub.Ended() }
func (r readAccess) suspend(s *session)                   { s.Suspend(r.sub) }

func (r readAccess) deny(s *session) {
	why := &protocol.Error{Code: protocol.CodeForbidden, Message: "the permission has ended"}
	s.noteRefusal(r.sub.Subject.String(), why)
	s.Forbid(r.sub)
}

// accesses returns all that the session keeps by a permission. The loop may end any of them. The lock is held.
func (s *session) accesses() iter.Seq[access] {
	return func(yield func(access) bool) {
		for _, h := range slices.Clone(s.held()) {
			if !h.ended(s) && !yield(h) {
				return
			}
		}
		for sub := range s.Readings() {
			if !sub.Ended() && !yield(readAccess{sub}) {
				return
			}
		}
	}
}

// authorize checks an access against the session's token and the rules, and notes the keys on which it depends.
// The lock is held. A new access must be added before the lock is released, or a removal could miss it.
func (s *session) authorize(a access) *protocol.Error {
	if s.credentials == nil {
		return nil
	}
	action, subject := a.request()
	keys, oe := s.srv.guard.Check(s.credentials.id, action, subject)
	if oe == nil { // Otherwise the old keys stay, so that recheckRemovals finds an access that still exists.
		*a.dependencies() = keys
	}
	return oe
}

// reauthorize ends an access that the token and the rules no longer allow, and reports whether it has. The lock
// is held. After true the caller must call Enqueue.
func (s *session) reauthorize(a access) (ended bool) {
	switch oe := s.authorize(a); {
	case oe == nil:
		return false
	case rights.IsRefusal(oe):
		a.deny(s)
	default:
		a.suspend(s)
	}
	return true
}

// AuthorizeSubscription is called by the subscriber, with the lock held, before it starts a subscription. The
// permission may have ended while the op waited for its topic.
func (s *session) AuthorizeSubscription(sub *delivery.Subscription) *protocol.Error {
	if s.srv.cfg.Tables == nil { // A new token waits until this op is carried out.
		return nil
	}
	return s.authorize(readAccess{sub})
}

// actionOf returns the permission that an op needs: auth.ActionSub, auth.ActionPub, or "" for none.
func actionOf(op *rights.Request) string {
	switch {
	case op.Reads():
		return auth.ActionSub
	case op.Kind == protocol.OpPub, op.Kind == protocol.OpHold && op.Value != nil:
		return auth.ActionPub
	}
	return ""
}
