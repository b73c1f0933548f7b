package wsedge

import (
	"slices"

	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// urlSubs are the subscriptions of /ws?subject=…, which are carried out as if the client had sent them. The
// goroutine that carries out the session's ops owns them.
type urlSubs struct {
	waiting []rights.Request // for the start of the session, or for its token
	started []string         // the subjects that the client has not named in an op of its own since
}

// greet queues the welcome, and keeps what the URL asks for. asked may be nil.
func (s *session) greet(asked *httpapi.URLSubs) {
	if asked == nil {
		asked = new(httpapi.URLSubs)
	}
	s.sendWelcome(asked.Warnings)
	if asked.Err != nil {
		s.srv.metrics.countError(asked.Err.Code)
		s.noteRefusal(asked.Err.Subject, asked.Err)
		s.SendLocked(asked.Err)
	}
	if len(asked.Ops) > 0 {
		s.fromURL = &urlSubs{waiting: asked.Ops}
		if !s.mustAuthenticate() { // The client may act on the welcome before its subs are carried out.
			s.noteArrivals(asked.Ops)
		}
	}
}

// noteArrivals is for the subs of a URL, which arrive together although each may wait for those before it.
func (s *session) noteArrivals(ops []rights.Request) {
	for i := range ops {
		s.srv.delivery.NoteArrival(&ops[i].Op)
	}
}

// subscribeFromURL carries out the subs that wait. Those that need a token wait for the next call.
func (s *session) subscribeFromURL() {
	u := s.fromURL
	if u == nil || s.mustAuthenticate() {
		return
	}
	ops := u.waiting
	u.waiting = nil
	s.noteArrivals(ops)
	for _, op := range ops {
		s.awaitRoom(&s.cpu)
		if s.isClosing() {
			return
		}
		s.submit(&queuedOp{Request: op, onResult: func(oe *protocol.Error) {
			if oe == nil {
				u.started = append(u.started, op.Text)
			} else if oe.Code == protocol.CodeUnauthenticated {
				op.Arrival = nil // The sub arrives again with the token.
				u.waiting = append(u.waiting, op)
			}
		}})
	}
}

// addSubject makes the error of a sub say which subject is refused, because those of a URL have no id. u may be nil.
func (u *urlSubs) addSubject(op *protocol.Op, oe *protocol.Error) {
	if u != nil && op.Kind == protocol.OpSub && op.ID == 0 {
		oe.Message = "subject " + hints.Quote(op.Text) + ": " + oe.Message
	}
}

// yieldTo lets a client's own sub or unsub take the place of the URL's. Earlier releases ignored the URL, so a client
// may name its subject in both, and does not expect already_subscribed. u may be nil.
func (u *urlSubs) yieldTo(op *protocol.Op) {
	if u == nil || op.Kind != protocol.OpSub && op.Kind != protocol.OpUnsub {
		return
	}
	u.waiting = slices.DeleteFunc(u.waiting, func(other rights.Request) bool { return other.Text == op.Text })
	i := slices.Index(u.started, op.Text)
	if i >= 0 {
		u.started = slices.Delete(u.started, i, i+1)
		op.Replace = op.Kind == protocol.OpSub
	}
}
