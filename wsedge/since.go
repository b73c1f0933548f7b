package wsedge

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A sub with since always needs an answer from Kafka. It waits for that in a goroutine of its own, so that the
// session's other ops go on. Only those wait whose result depends on it.

// maxBackgroundSubs is how many such subs a session may have under way. With more, its reader waits.
const maxBackgroundSubs = 16

// A backgroundSub is such a sub that has no answer yet.
type backgroundSub struct {
	subject string
	cancel  context.CancelFunc
	done    chan struct{}
}

// subscribeInBackground carries out a sub that is allowed, and reports its result. Only the reader calls it.
func (s *session) subscribeInBackground(op rights.Request) {
	if len(s.backgroundSubs) == maxBackgroundSubs {
		s.cpu.Release()
		<-s.backgroundSubs[0].done
		s.backgroundSubs = slices.Delete(s.backgroundSubs, 0, 1)
	}
	ctx, cancel := context.WithCancel(s.srv.crew.Context)
	done, input := make(chan struct{}), s.input
	s.backgroundSubs = append(s.backgroundSubs, backgroundSub{subject: op.Text, cancel: cancel, done: done})
	go func() {
		defer close(done)
		defer cancel()
		cpu := s.newPermit(&op.Op)
		defer cpu.Release()
		s.report(&op, s.subscribe(ctx, cpu, &op, &input))
	}()
}

// awaitBackgroundSubs waits for the subs that must precede an op: those of its subject, or all before a new token.
func (s *session) awaitBackgroundSubs(op *protocol.Op) {
	s.backgroundSubs = slices.DeleteFunc(s.backgroundSubs, func(p backgroundSub) bool {
		if op.Kind == protocol.OpAuth || (op.Kind == protocol.OpSub || op.Kind == protocol.OpUnsub) && op.Text == p.subject {
			s.cpu.Release()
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

// cancelBackgroundSubs ends the subs that are under way, and waits for their goroutines.
func (s *session) cancelBackgroundSubs() {
	for _, p := range s.backgroundSubs {
		p.cancel()
		<-p.done
	}
}
