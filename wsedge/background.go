package wsedge

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/internal/acked"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A read that is sure to wait, for an answer from Kafka or for acknowledged writes, does so in a goroutine of its own,
// so that the session's other ops go on. Only those wait whose result depends on it.

// A readKind groups the background reads that share a limit.
type readKind uint8

const (
	subFromNode  readKind = iota // It waits only for acknowledged writes.
	subFromKafka                 // It always asks Kafka where it starts.
	sdkHistory                   // Its answer may take a megabyte.
)

// maxBackgroundReads is how many reads of each kind a session may have under way. With more, its next op waits.
var maxBackgroundReads = [...]int{subFromNode: 64, subFromKafka: 16, sdkHistory: 4}

func readKindOf(op *protocol.Op) readKind {
	switch {
	case op.Kind == protocol.OpHistory:
		return sdkHistory
	case op.StartsInKafka():
		return subFromKafka
	}
	return subFromNode
}

// A backgroundRead is such a read that has no answer yet.
type backgroundRead struct {
	kind    readKind
	text    string
	subject protocol.Subject
	// precedesPubs is set for a sub whose start is not fixed yet, so that it could miss a later publish.
	precedesPubs bool
	// unsubscribed is the op's Unsubscribed. An unsub must not cancel the read instead, because the clients send a sub
	// and an unsub together to learn a vector from `subbed`.
	unsubscribed chan struct{}
	cancel       context.CancelFunc
	done         chan struct{}
}

func (r backgroundRead) isDone() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// startRead carries out a sub or a history that is allowed. If it goes on in the background, it reports its own result.
func (s *session) startRead(cpu *sched.Permit, op *rights.Request) (isInBackground bool, _ *protocol.Error) {
	if op.Kind == protocol.OpSub { // Both refer to the ops before this one, so they must run in order.
		s.Resume(&op.Op)
		s.Continue(&op.Op)
	}
	writes, kind := acked.Before(s.srv.publisher, &op.Op), readKindOf(&op.Op)
	if writes.IsEmpty() && kind != subFromKafka {
		return false, s.serveRead(s.srv.crew.Context, cpu, op)
	}
	s.awaitRoomForRead(cpu, kind)
	ctx, cancel := context.WithCancel(s.srv.crew.Context)
	done, unsubscribed := make(chan struct{}), make(chan struct{})
	op.Unsubscribed = unsubscribed
	s.backgroundReads = append(s.backgroundReads, backgroundRead{
		kind: kind, text: op.Text, subject: op.Subject, unsubscribed: unsubscribed, cancel: cancel, done: done,
		precedesPubs: op.Kind == protocol.OpSub && !op.StartTime.IsSet(),
	})
	go func(op rights.Request) {
		defer close(done)
		defer cancel()
		writes.Await(ctx, &op.Warnings)
		cpu := s.newPermit(&op.Op)
		defer cpu.Release()
		s.report(&op, s.serveRead(ctx, cpu, &op))
	}(*op)
	return true, nil
}

func (s *session) serveRead(ctx context.Context, cpu *sched.Permit, op *rights.Request) *protocol.Error {
	if op.Kind == protocol.OpHistory {
		cpu.Release()
		return s.history(ctx, op)
	}
	return s.subscribe(ctx, cpu, op)
}

// awaitRoomForRead waits for the oldest background read of a kind, if that kind is at its limit.
func (s *session) awaitRoomForRead(cpu *sched.Permit, kind readKind) {
	count := 0
	for _, r := range slices.Backward(s.backgroundReads) {
		if r.kind != kind {
			continue
		}
		count++
		if count == maxBackgroundReads[kind] {
			cpu.Release()
			<-r.done
		}
	}
}

// awaitBackgroundReads waits for the reads that must precede an op: the subs of its subject, or all before a new token.
func (s *session) awaitBackgroundReads(cpu *sched.Permit, op *protocol.Op) {
	s.backgroundReads = slices.DeleteFunc(s.backgroundReads, func(r backgroundRead) bool {
		isSameSub := (op.Kind == protocol.OpSub || op.Kind == protocol.OpUnsub) && op.Text == r.text && r.kind != sdkHistory
		if isSameSub && op.Kind == protocol.OpUnsub {
			close(r.unsubscribed)
		}
		if isSameSub || changesToken(op) {
			cpu.Release()
			<-r.done
		}
		return r.isDone()
	})
}

func changesToken(op *protocol.Op) bool {
	return op.Kind == protocol.OpAuth || op.Kind == protocol.OpConnect
}

// subsBefore returns the ends of the background subs that may get a publish, which must not be written before them.
func (s *session) subsBefore(pub *protocol.Op) (ends []<-chan struct{}) {
	for _, r := range s.backgroundReads {
		source, isMapping := s.srv.cfg.Backend.SourceTopic(r.subject.Topic)
		if r.precedesPubs && source == pub.Subject.Topic && (isMapping || r.subject.Matches(pub.Subject.Key)) {
			ends = append(ends, r.done)
		}
	}
	return ends
}

// cancelBackgroundReads ends the reads that are under way, and waits for their goroutines.
func (s *session) cancelBackgroundReads() {
	for _, r := range s.backgroundReads {
		r.cancel()
		<-r.done
	}
}
