package wsedge

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A sub with since always needs an answer from Kafka. It waits for that in a goroutine of its own, so that the
// session's other ops go on. Only those wait whose result depends on it.

// maxPendingSubs is how many such subs a session may have under way. With more, its reader waits.
const maxPendingSubs = 16

type pendingSub struct {
	subject string
	cancel  context.CancelFunc
	done    chan struct{}
}

// subscribeInBackground carries out a sub that is allowed, and reports its result. Only the reader calls it.
func (s *session) subscribeInBackground(op rights.Request) {
	if len(s.pendingSubs) == maxPendingSubs {
		<-s.pendingSubs[0].done
		s.pendingSubs = slices.Delete(s.pendingSubs, 0, 1)
	}
	ctx, cancel := s.opContext(&op.Op)
	done := make(chan struct{})
	s.pendingSubs = append(s.pendingSubs, pendingSub{subject: op.Text, cancel: cancel, done: done})
	go func() {
		defer close(done)
		defer cancel()
		s.report(&op, s.subscribeUntil(ctx, &op))
	}()
}

// awaitPendingSubs waits for the subs that must precede an op: those of its subject, or all before a new token.
func (s *session) awaitPendingSubs(op *protocol.Op) {
	s.pendingSubs = slices.DeleteFunc(s.pendingSubs, func(p pendingSub) bool {
		if op.Kind == protocol.OpAuth || (op.Kind == protocol.OpSub || op.Kind == protocol.OpUnsub) && op.Text == p.subject {
			<-p.done
		}
		select {
		case <-p.done:
			return true
		default:
			return false
		}
	})
}

// cancelPendingSubs ends the subs that are under way, and waits for their goroutines.
func (s *session) cancelPendingSubs() {
	for _, p := range s.pendingSubs {
		p.cancel()
		<-p.done
	}
}
