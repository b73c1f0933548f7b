package wsedge

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/internal/outcome"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/centrifuge"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file has what Centrifugo's SDKs need from a session in addition to Tidewire's own protocol.

// protocolFor returns the protocol for a handshake, and its subprotocol name.
func (srv *Server) protocolFor(r *http.Request) (protocol.Protocol, string) {
	if r.URL.Path == httpapi.PathCentrifuge {
		return centrifuge.New(r, srv.cfg.Backend), centrifuge.Subprotocol
	}
	return native.Protocol{}, Subprotocol
}

// connect carries out an SDK's connect command, with its token or else with that of the handshake.
func (s *session) connect(op *rights.Request) *protocol.Error {
	if op.Token != "" {
		return s.authenticate(op)
	}
	s.Lock()
	refused := s.mustAuthenticate()
	m := protocol.Authed{ID: op.ID}
	if s.credentials != nil {
		m.Expires, m.RenewAt = s.credentials.expiresAt, s.credentials.warnAt
	}
	s.Unlock()
	if refused {
		outcome.Refused(s.tracker(), s.addr, refusals.NoToken, "")
		return &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "a token is required: set token or getToken of the client"}
	}
	s.Send(m)
	return nil
}

// minOpTime is enough for a topic that is ready. It is short enough for dozens of ops that wait
// one after the other for topics that are not.
const minOpTime = 20 * time.Millisecond

// opContext returns a context for how long an op may wait until its topic is ready. The time that
// the op waited for earlier ops counts against its own Timeout.
func (s *session) opContext(ctx context.Context, op *rights.Request) (context.Context, context.CancelFunc) {
	most := s.srv.cfg.ReadyTimeout
	if op.Timeout > 0 {
		most = min(most, max(minOpTime, op.Timeout-time.Duration(mono.Now()-op.Arrived)))
	}
	return waitctx.WithTimeout(ctx, most)
}

// partitions answers how many partitions a topic has.
func (s *session) partitions(op *rights.Request) *protocol.Error {
	ctx, cancel := s.opContext(s.srv.crew.Context, op)
	defer cancel()
	view, oe := s.srv.delivery.Ready(ctx, op.Subject.Topic)
	if oe == nil {
		s.Send(protocol.Partitions{ID: op.ID, Count: view.Partitions})
	}
	return oe
}

// history answers with cached records.
func (s *session) history(ctx context.Context, op *rights.Request) *protocol.Error {
	ctx, cancel := s.opContext(ctx, op)
	defer cancel()
	frame, oe := s.historyPage(ctx, op.Op, centrifuge.MaxFrame)
	reserved := 0
	if oe == centrifuge.ErrPageTooLarge {
		// The page starts again once it has memory, so that a crowd holds none while it waits.
		if err := s.srv.limits.Reserve(ctx, centrifuge.MaxPage); err != nil {
			return protocol.Unavailable("the node has no memory for a page of more than 1 MiB now: try again, or ask for fewer records", err)
		}
		reserved = centrifuge.MaxPage
		defer func() { s.srv.limits.Held.Add(-int64(reserved)) }()
		frame, oe = s.historyPage(ctx, op.Op, centrifuge.MaxPage)
	}
	if oe == nil {
		oe = s.renewGrant(ctx, nil, op)
	}
	if oe != nil {
		return oe
	}
	s.Lock()
	defer s.Enqueue()
	defer s.Unlock()
	keys, oe := s.srv.guard.Check(op.By, auth.ActionSub, op.Subject) // A key may have been removed meanwhile.
	if oe != nil {
		return oe
	}
	if answer := s.SendRecordsLocked(&op.Op, frame); answer != nil {
		answer.Witness = keys
		s.setGrant(readAccess{answer}, op.Grant)
	}
	s.TakeReservedLocked(reserved)
	reserved = 0
	return nil
}

// historyPage returns the frame of a page of at most room bytes. It changes only its own copy of the op.
func (s *session) historyPage(ctx context.Context, op protocol.Op, room int) ([]byte, *protocol.Error) {
	op.Resume = slices.Clone(op.Resume)
	past, oe := s.srv.delivery.Past(rights.WithUser(ctx, s.User), &op)
	if oe != nil {
		return nil, oe
	}
	return s.Protocol.(*centrifuge.Protocol).Page(&past, room) // No other protocol has this op.
}

// resubscribeTime is how long clients have to subscribe again after a Recall.
const resubscribeTime = time.Second

// renewPositions ends subscriptions whose position the client could not express to another node. When the
// clients subscribe again, they get positions that every node understands.
func renewPositions(ctx context.Context, sessions []*session) {
	waits := false
	for _, s := range sessions {
		waits = s.Recall() || waits
	}
	if waits {
		_ = mono.Sleep(ctx, resubscribeTime)
	}
}
