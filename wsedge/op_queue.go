package wsedge

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// With a Decider, an op may wait seconds for its answer. So the session's reader only queues its ops, and a runner
// carries them out in order. The questions of queued ops start early, so that their waits do not add up. The reader
// carries out an op that changes the token itself, when the queue is empty. So all queued ops have the same token.
//
// An earlier write of the session may change the Decider's answer. So its denial of an op that is queued behind a write
// is not final: the op waits for that write, and asks once more. Rules need no such wait, because no client may write
// to their tables.

const (
	// The reader pauses while this many ops are queued, or while they have this many bytes.
	maxQueuedOps   = 64
	maxQueuedBytes = 64 << 10
	// maxOpenQuestions limits the questions of a queue. One of them is reserved for the op whose turn it is.
	maxOpenQuestions = 16
	// maxWriteWait is for how long after its turn a publish can delay the second question of denied ops.
	maxWriteWait = time.Second
)

// An opQueue has the ops of a session that are not carried out yet. Its runner exists while it has any.
type opQueue struct {
	s *session

	publishedAt time.Time // This is when the last publish was allowed. It belongs to the runner.

	mu      sync.Mutex
	changed sync.Cond // It is signalled when an op has left, or the runner has ended.
	ops     []*queuedOp
	bytes   int
	open    []*question // These have no answer yet.
	// ctx is that of the runner's questions. It is nil without a runner.
	ctx context.Context
}

// A queuedOp is an op with what is known about it before its turn.
type queuedOp struct {
	rights.Request
	size int
	// onResult is set for a sub from the URL.
	onResult func(*protocol.Error)
	// after is set in the turn of a sub or an unsub that must wait in the background for an earlier op of its subject.
	after <-chan struct{}
	// isCounted is set by checkWriteOnce, and refusal is its result.
	isCounted bool
	refusal   *protocol.Error

	queue        *opQueue  // It is nil if the reader carries out the op.
	mayAskEarly  bool      // No right or limit is likely to refuse the op.
	followsWrite bool      // The op had to queue while a publish or a hold of its session was unfinished.
	question     *question // It is guarded by opQueue.mu, and nil until it is asked.
}

// A question is a call of the Decider. Queued ops with the same action and subject share one that is open.
type question struct {
	auth.Question
	answered chan struct{}
	grant    rights.Grant
	refusal  *protocol.Error
}

// submit carries out an op, now or after those before it. Only the reader calls it.
func (s *session) submit(op *queuedOp) {
	s.srv.delivery.NoteArrival(&op.Op)
	op.size += op.Arrival.Size()
	if s.srv.cfg.Decider == nil || changesToken(&op.Op) {
		s.queue.drain()
		s.perform(&s.cpu, op)
		return
	}
	if s.queue == nil {
		s.queue = &opQueue{s: s}
		s.queue.changed.L = &s.queue.mu
	}
	op.queue = s.queue
	if actionOf(&op.Request) != "" {
		s.queue.checkEarly(op)
		s.srv.deciderLoad.addWaiting(1)
	}
	s.queue.add(op)
}

// checkEarly finds out whether an op's question may start early, which it must not if rights or limits refuse the op.
func (q *opQueue) checkEarly(op *queuedOp) {
	s := q.s
	ops, subs, writes := q.count()
	op.followsWrite = writes > 0 || ops > 0 && s.pubs.IsBusy()
	var cpu *sched.Permit
	if op.Reads() {
		cpu = s.srv.cpu.Permit(sched.Subscription, sched.User(s.User))
	} else {
		s.publishQueue() // The runner must not be the first to call it.
	}
	oe := s.checkRights(cpu, &op.Request)
	cpu.Release()
	op.mayAskEarly = oe == nil && s.checkWriteOnce(op) == nil && (op.Kind != protocol.OpSub || s.hasRoomForSubs(subs+1))
}

// add queues an op, and then waits while the queue is full.
func (q *opQueue) add(op *queuedOp) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ops = append(q.ops, op)
	q.bytes += op.size
	if q.ctx == nil {
		ctx, cancel := context.WithCancel(q.s.srv.crew.Context)
		q.ctx = ctx
		q.s.srv.crew.Go(func() { q.run(cancel) })
	}
	q.askEarly()
	for len(q.ops) >= maxQueuedOps || q.bytes >= maxQueuedBytes {
		q.changed.Wait()
	}
}

func (q *opQueue) count() (ops, subs, writes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, op := range q.ops {
		if op.Kind == protocol.OpSub {
			subs++
		} else if op.Kind == protocol.OpPub || op.Kind == protocol.OpHold {
			writes++
		}
	}
	return len(q.ops), subs, writes
}

// hasRoomForSubs reports whether the session and its user may have n more subscriptions.
func (s *session) hasRoomForSubs(n int) bool {
	_, ofUser := s.srv.users.Usage(s.User)
	quota := s.srv.users.Quota(s.identity()).Subscriptions
	s.Lock()
	defer s.Unlock()
	return s.Subscribed()+n <= s.srv.limits.Subscriptions && (quota < 1 || ofUser+n <= quota)
}

// drain waits until all ops are carried out, and the runner has ended. Only the reader calls it. q may be nil.
func (q *opQueue) drain() {
	if q == nil {
		return
	}
	q.s.cpu.drop()
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.ctx != nil {
		q.changed.Wait()
	}
}

// run carries out the ops until there are none. It drops those of a session that the node has closed.
func (q *opQueue) run(cancel context.CancelFunc) {
	defer cancel()
	var cpu permitSlot
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.ops) > 0 {
		op := q.ops[0]
		q.mu.Unlock()
		q.s.awaitRoom(&cpu)
		if q.s.isClosing() {
			cancel()
		} else {
			q.s.perform(&cpu, op)
		}
		cpu.drop()
		if actionOf(&op.Request) != "" {
			q.s.srv.deciderLoad.addWaiting(-1)
		}
		q.mu.Lock()
		q.ops = slices.Delete(q.ops, 0, 1)
		q.bytes -= op.size
		q.askEarly()
		q.changed.Broadcast()
	}
	// A refused op may have left its question open. No later op may share it, because the token may change now.
	q.ops, q.open, q.ctx = nil, nil, nil
	q.changed.Broadcast()
}

// askEarly starts the questions of the ops behind the first, as far as the limits allow. mu is held.
func (q *opQueue) askEarly() {
	srv, ctx := q.s.srv, q.ctx
	for i, op := range q.ops {
		if i == 0 || !op.mayAskEarly || op.question != nil || q.shareQuestion(op) {
			continue
		}
		hasRoom := len(q.open) < maxOpenQuestions-1 && ctx.Err() == nil
		if !hasRoom || !srv.deciderLoad.acquireEarly() {
			return
		}
		asked, by := q.openQuestion(op), op.By
		asked.Early = true
		srv.crew.Go(func() {
			q.ask(ctx, asked, by, srv.deciderLoad.releaseEarly)
		})
	}
}

// shareQuestion gives an op an open question that is the same as its own, if there is one. mu is held.
func (q *opQueue) shareQuestion(op *queuedOp) bool {
	action, subject := questionOf(&op.Request)
	i := slices.IndexFunc(q.open, func(o *question) bool { return o.Action == action && o.Subject == subject })
	if i >= 0 {
		op.question = q.open[i]
	}
	return i >= 0
}

// openQuestion gives an op a new question, which the caller must ask. mu is held.
func (q *opQueue) openQuestion(op *queuedOp) *question {
	action, subject := questionOf(&op.Request)
	op.question = &question{Question: rights.Question(op.By, q.s.Name(), action, subject), answered: make(chan struct{})}
	op.question.Tentative = op.followsWrite
	q.open = append(q.open, op.question)
	return op.question
}

// ask calls the Decider. It calls release before it starts further questions.
func (q *opQueue) ask(ctx context.Context, asked *question, by *auth.Identity, release func()) {
	asked.grant, asked.refusal = q.s.srv.guard.AskQuestion(ctx, by, asked.Question)
	release()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open = slices.DeleteFunc(q.open, func(o *question) bool { return o == asked })
	close(asked.answered)
	q.askEarly()
}

// awaitAnswer returns the Decider's answer about the op whose turn it is. Only the runner calls it.
func (q *opQueue) awaitAnswer(ctx context.Context, op *queuedOp) *protocol.Error {
	waitctx.Announce(ctx)
	q.mu.Lock()
	mustAsk := op.question == nil && !q.shareQuestion(op)
	if mustAsk {
		q.openQuestion(op)
	}
	asked := op.question
	q.mu.Unlock()
	if mustAsk {
		q.ask(ctx, asked, op.By, func() {})
	}
	<-asked.answered
	oe := asked.refusal
	op.Grant = asked.grant
	switch {
	case oe != nil && oe.Retry == 0 && asked.Tentative:
		q.awaitWrites()
		oe = q.s.askDecider(ctx, &op.Request)
	case oe == nil && !mustAsk && op.Kind != protocol.OpPub && mono.Milliseconds() >= op.Grant.AskAt:
		// A permission that is due for renewal could end before that has its answer. A publish is checked again anyway.
		oe = q.s.askDecider(ctx, &op.Request)
	}
	if oe == nil && op.Kind == protocol.OpPub {
		q.publishedAt = time.Now()
	}
	return oe
}

// awaitWrites waits until the session's publishes have their answers. Only the runner calls it, without a CPU permit.
func (q *opQueue) awaitWrites() {
	if time.Since(q.publishedAt) >= maxWriteWait {
		return
	}
	ctx, cancel := context.WithDeadline(q.s.srv.crew.Context, q.publishedAt.Add(maxWriteWait))
	defer cancel()
	q.s.pubs.AwaitIdle(ctx)
}
