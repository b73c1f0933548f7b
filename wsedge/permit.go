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

// A permitSlot has the permit of a goroutine that carries out a session's ops: the reader, or the runner of an opQueue.
type permitSlot struct{ *sched.Permit }

// drop must be called before the goroutine waits or returns.
func (cpu *permitSlot) drop() {
	cpu.Release()
	cpu.Permit = nil
}

// preparePermit makes sure that a slot has a permit if an op may need one, and holds none if the op may wait.
func (s *session) preparePermit(cpu *permitSlot, op *protocol.Op) {
	mayKeep := op.Kind == protocol.OpSub || op.Kind == protocol.OpHold
	if !mayKeep {
		cpu.drop()
	}
	if cpu.Permit == nil && (mayKeep || op.Reads()) {
		cpu.Permit = s.newPermit(op)
	}
}

// awaitRoom waits while too many answers wait for the client. It puts that off until the permit's slice is over.
func (s *session) awaitRoom(cpu *permitSlot) {
	if !cpu.HasTime() {
		cpu.drop()
		s.WaitRoom()
	}
}
