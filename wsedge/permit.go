package wsedge

import (
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A session's reader keeps its CPU permit from one sub or hold to the next, while they have arrived already and its slice
// lasts. If each op queued again, a client with many subscriptions would wait for all others many times.

// firstTurns is how many of a session's turns take their place from the session's start. So a crowd's clients are served
// one after the other, and those that were there before overtake them. Without a limit, old sessions could starve new ones.
const firstTurns = 16

// newPermit returns a permit for the session's next turn, which is not held yet.
func (s *session) newPermit(op *protocol.Op) *sched.Permit {
	cpu := s.srv.cpu.Permit(sched.Subscription, sched.User(s.User))
	// A client that gives an op up after a few seconds must not be behind a whole crowd.
	if op.Timeout == 0 && s.turns.Load() < firstTurns {
		s.turns.Add(1)
		cpu.Class, cpu.Began = sched.FirstOps, s.startedAt
	}
	return cpu
}

// preparePermit makes sure that the reader has a permit if an op may need one, and holds none if the op may wait.
func (s *session) preparePermit(op *protocol.Op) {
	mayKeep := op.Kind == protocol.OpSub || op.Kind == protocol.OpHold
	if !mayKeep {
		s.dropPermit()
	}
	if s.cpu == nil && (mayKeep || op.Reads()) {
		s.cpu = s.newPermit(op)
	}
}

// dropPermit must be called before the reader waits or returns.
func (s *session) dropPermit() {
	s.cpu.Release()
	s.cpu = nil
}

// awaitRoom waits while too many answers wait for the client. It puts that off until the permit's slice is over.
func (s *session) awaitRoom() {
	if !s.cpu.HasTime() {
		s.dropPermit()
		s.WaitRoom()
	}
}
