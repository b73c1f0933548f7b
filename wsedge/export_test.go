package wsedge

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// The harness imports this package, so the tests that use it are in package wsedge_test. This file
// is all that they see of the inside.

const (
	Askers         = askers
	MaxAskers      = maxAskers
	AuthFrames     = authFrames
	BeatsUntilDead = beatsUntilDead
	Extensions     = extensions
	KeepBuffer     = keepBuffer
	OpsPerFrame    = opsPerFrame
	SessionStep    = sessionStep
)

type Session = session

// Parts are what a server is made of.
type Parts struct {
	API       *httpapi.API
	Askers    *limiter.Slots
	Crew      *limits.Crew
	Delivery  *delivery.Service
	Door      *door.Door
	Limits    *limits.State
	Poller    *socket.Poller
	Publisher *publish.Publisher
	Users     *rights.Users
}

func (srv *Server) Parts() Parts {
	return Parts{srv.api, &srv.askers, srv.crew, srv.delivery, srv.door, srv.limits, &srv.poller, srv.publisher, srv.users}
}

func (srv *Server) CPU() *sched.Scheduler { return srv.cpu }

func (srv *Server) AllSessions() []*Session {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return slices.Collect(maps.Keys(srv.sessions))
}

func (srv *Server) NewSession(conn net.Conn) *Session {
	return newSession(srv, conn, native.Protocol{})
}
func (srv *Server) Register(s *Session) bool { return srv.register(s) }
func (srv *Server) Unregister(s *Session)    { srv.unregister(s) }

func (srv *Server) EachSession(ctx context.Context, f func(*Session)) error {
	return srv.eachSession(ctx, f)
}

func (s *session) Server() *Server                 { return s.srv }
func (s *session) SendWelcome()                    { s.greet(nil) }
func (s *session) IsPolled() bool                  { return s.polled() != nil }
func (s *session) FrameSince() *atomic.Int64       { return &s.frameSince }
func (s *session) CheckFrameTime(now, awake int64) { s.checkFrameTime(now, awake) }

// MustAuthenticate reports whether the session has a time limit to show a token.
func (s *session) MustAuthenticate() bool {
	s.Lock()
	defer s.Unlock()
	return s.credentials.authBy != 0
}

// ExpireToken makes the session's token expire now.
func (s *session) ExpireToken() {
	s.Lock()
	defer s.Unlock()
	s.credentials.expiresAt = time.Now().UnixMilli()
	s.WakeAt(mono.Milliseconds())
}

// Unsent returns how much waits for the session's socket.
func (s *session) Unsent() delivery.Kept {
	s.Lock()
	defer s.Unlock()
	return s.Kept()
}

// KeyLostWithoutPass is KeyLost at a time when the goroutine that goes through all sessions does not get to run.
func (srv *Server) KeyLostWithoutPass(topic string, key []byte) { srv.removals.Add(topic, key) }

// WithoutFlushes calls f while no session is flushed, so that one flush finds all that f has appended.
func (srv *Server) WithoutFlushes(f func()) {
	_ = srv.eachSession(context.Background(), func(s *session) { s.Hold() })
	f()
	_ = srv.eachSession(context.Background(), func(s *session) { s.Release() })
}
