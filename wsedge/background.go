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
//
// An unsub must neither cancel nor shorten such a sub, because the clients send both together to learn a vector from
// `subbed`. So the unsub waits for it in the background too, and so does a sub of the same subject after that unsub.

// A readKind groups the background reads that share a limit.
type readKind uint8

const (
	subFromNode  readKind = iota // It waits only for acknowledged writes.
	subFromKafka                 // It always asks Kafka where it starts.
	sdkHistory                   // Its answer may take a megabyte.
	lateUnsub                    // It is an unsub that waits for its sub.
)

// maxBackgroundReads is how many reads of each kind a session may have under way. With more, its next op waits.
var maxBackgroundReads = [...]int{subFromNode: 64, subFromKafka: 16, sdkHistory: 4, lateUnsub: 64}

func readKindOf(op *protocol.Op) readKind {
	switch {
	case op.Kind == protocol.OpHistory:
		return sdkHistory
	case op.Kind == protocol.OpUnsub:
		return lateUnsub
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
	cancel       context.CancelFunc
	done         chan struct{}
}

// isAbout reports whether the read is a sub or an unsub of a subject.
func (r backgroundRead) isAbout(text string) bool { return r.text == text && r.kind != sdkHistory }

func (r backgroundRead) isDone() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// startRead carries out a sub or a history that is allowed. If it goes on in the background, it reports its own result.
func (s *session) startRead(cpu *sched.Permit, op *queuedOp) (isInBackground bool, _ *protocol.Error) {
	after := op.after
	if after == nil {
		s.linkToEarlierSubs(&op.Op)
	}
	writes := acked.Before(s.srv.publisher, &op.Op)
	if after == nil && writes.IsEmpty() && readKindOf(&op.Op) != subFromKafka {
		return false, s.serveRead(s.srv.crew.Context, cpu, &op.Request)
	}
	s.goOnInBackground(cpu, op.Request, func(ctx context.Context, op *rights.Request) *protocol.Error {
		if after != nil {
			<-after
			if oe := s.MaySubscribe(op.Text); oe != nil {
				return oe
			}
			s.linkToEarlierSubs(&op.Op)
		}
		writes.Await(ctx, &op.Warnings)
		cpu := s.newPermit(&op.Op)
		defer cpu.Release()
		return s.serveRead(ctx, cpu, op)
	})
	return true, nil
}

// linkToEarlierSubs gives a sub what the subscriptions that have ended before it show about its start.
func (s *session) linkToEarlierSubs(op *protocol.Op) {
	if op.Kind == protocol.OpSub {
		s.Resume(op)
		s.Continue(op)
	}
}

// unsubscribeLater carries out an unsub when the op before it has its answer.
func (s *session) unsubscribeLater(cpu *sched.Permit, op *queuedOp) {
	for i, r := range s.backgroundReads {
		if r.isAbout(op.Text) { // The client no longer expects its later publishes from this sub.
			s.backgroundReads[i].precedesPubs = false
		}
	}
	after := op.after
	s.goOnInBackground(cpu, op.Request, func(_ context.Context, op *rights.Request) *protocol.Error {
		<-after
		return s.Unsubscribe(&op.Op)
	})
}

// goOnInBackground runs the rest of an op in a goroutine, which reports the result.
func (s *session) goOnInBackground(cpu *sched.Permit, op rights.Request, rest func(context.Context, *rights.Request) *protocol.Error) {
	kind := readKindOf(&op.Op)
	s.awaitRoomForRead(cpu, kind)
	ctx, cancel := context.WithCancel(s.srv.crew.Context)
	done := make(chan struct{})
	s.backgroundReads = append(s.backgroundReads, backgroundRead{
		kind: kind, text: op.Text, subject: op.Subject, cancel: cancel, done: done,
		precedesPubs: op.Kind == protocol.OpSub && !op.StartTime.IsSet(),
	})
	go func() {
		defer close(done)
		defer cancel()
		s.report(&op, rest(ctx, &op))
	}()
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

// awaitBackgroundReads waits for the reads that must precede an op: all before a new token, and a sub before another of
// its subject. It returns the end of the one for which the op must wait in the background instead, or nil.
func (s *session) awaitBackgroundReads(cpu *sched.Permit, op *protocol.Op) (after <-chan struct{}) {
	s.backgroundReads = slices.DeleteFunc(s.backgroundReads, backgroundRead.isDone)
	for _, r := range slices.Backward(s.backgroundReads) {
		isSameSub := (op.Kind == protocol.OpSub || op.Kind == protocol.OpUnsub) && r.isAbout(op.Text)
		if isSameSub && (op.Kind == protocol.OpUnsub || r.kind == lateUnsub) && !r.isDone() {
			return r.done // That one waits for the earlier ops of the subject.
		}
		if isSameSub || changesToken(op) {
			cpu.Release()
			<-r.done
		}
	}
	return nil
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
