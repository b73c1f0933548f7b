package publish

import (
	"context"
	"sync"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A Queue holds the publishes of one session that Kafka has not answered yet. Publishes to one
// subject are sent one after the other, so that they arrive in the client's order. Those to
// different subjects are sent at the same time. A subject has a goroutine while it has publishes.
//
// One goroutine at a time calls Add or AwaitIdle. Any goroutine may call the other methods.
type Queue struct {
	publisher *Publisher
	publish   func(*rights.Request) protocol.Message
	answer    func(protocol.Message)

	mu sync.Mutex
	// room: signalled when there is more room, or when the Queue is closed.
	room    sync.Cond
	waiting map[string][]*rights.Request // by subject; the first is under way
	count   int
	// followers is how many of count have Op.Follows.
	followers int
	bytes     int
	closed    bool
	pace      limiter.Rate
	written   lastWritten
	// excuses is how many more rate-limited followers are no bad requests, see ExcuseFollower.
	excuses int
}

const (
	maxWaiting      = 64
	maxWaitingBytes = 4 << 20
	// Publishes that follow another have a limit of their own, beyond which they are skipped. If they blocked the
	// session's reader, a few busy subjects and a slow Kafka would delay all its other ops.
	maxFollowers = 256
	// A client sends at most 16 publishes of a subject after one that was accepted, until it hears of a rate limit.
	excusesPerPublish = 16
	// The largest window of a client, 256 KiB, holds fewer publishes than this.
	maxExcuses = 8192
)

// NewQueue makes a session's Queue. publish is called for each publish when its turn has come, and
// answer with the result. No lock is held then.
func (d *Publisher) NewQueue(publish func(*rights.Request) protocol.Message, answer func(protocol.Message)) *Queue {
	q := &Queue{publisher: d, publish: publish, answer: answer, waiting: make(map[string][]*rights.Request)}
	q.room.L = &q.mu
	return q
}

// CheckRate checks a publish against the rate limit of its session.
func (q *Queue) CheckRate() *protocol.Error {
	q.mu.Lock()
	wait := q.pace.Allow(mono.Now(), 1, q.publisher.Limits.SessionPublishes)
	q.mu.Unlock()
	if wait > 0 {
		q.publisher.Limits.Reached(limits.SessionPublishes)
	}
	return q.publisher.rateError("publishes from this session", wait)
}

// ExcuseFollower reports whether a client may have sent a rate-limited follower before it could know of the limit.
// Only accepted publishes earn such excuses, so that `follows` does not exempt a flood from the limit on bad requests.
func (q *Queue) ExcuseFollower() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.excuses == 0 {
		return false
	}
	q.excuses--
	return true
}

// Add queues a publish. It blocks while the session has too many under way. After Close it drops
// the publish, because no client waits for the answer. The caller must belong to the crew.
func (q *Queue) Add(op rights.Request) *protocol.Error {
	if oe := q.publisher.CheckTopic(op.Subject.Topic); oe != nil {
		return oe
	}
	if oe := q.publisher.Begin(&op); oe != nil {
		return oe
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	isFollower := op.Follows != 0
	if isFollower && q.followers >= maxFollowers {
		q.publisher.End(&op)
		return q.skipped("too many publishes of this connection wait for earlier ones")
	}
	for (!isFollower && q.count-q.followers >= maxWaiting || q.bytes >= maxWaitingBytes) && !q.closed {
		q.room.Wait()
	}
	if q.closed {
		q.publisher.End(&op)
		return nil
	}
	q.count++
	q.excuses = min(q.excuses+excusesPerPublish, maxExcuses)
	if isFollower {
		q.followers++
	}
	q.bytes += op.Size()
	before := q.waiting[op.Text]
	q.waiting[op.Text] = append(before, &op)
	if len(before) == 0 {
		q.publisher.Crew.Go(func() { q.run(&op) })
	}
	return nil
}

// run carries out the publishes to one subject, starting with op, until there are no more.
func (q *Queue) run(op *rights.Request) {
	for text := op.Text; op != nil; {
		m := q.publish(op)
		// The quota is released before the answer, because the client may publish again as soon as it has that.
		q.publisher.End(op)
		q.answer(m)
		q.mu.Lock()
		if _, isWritten := m.(protocol.Acked); isWritten {
			q.written.set(text, op.ID, mono.Now())
		}
		q.count--
		if op.Follows != 0 {
			q.followers--
		}
		q.bytes -= op.Size()
		queued := q.waiting[text]
		queued[0] = nil
		if queued = queued[1:]; len(queued) == 0 {
			delete(q.waiting, text)
			op = nil
		} else {
			q.waiting[text] = queued
			op = queued[0]
		}
		q.room.Signal()
		q.mu.Unlock()
	}
}

// CheckFollows refuses a publish whose turn has come, unless the one that it follows has been written.
func (q *Queue) CheckFollows(op *rights.Request) *protocol.Error {
	q.mu.Lock()
	mayFollow := op.Follows == 0 || q.written.get(op.Text) == op.Follows
	q.mu.Unlock()
	if mayFollow {
		return nil
	}
	return q.skipped("follows does not name the last publish that this connection has written to the subject")
}

func (q *Queue) skipped(why string) *protocol.Error {
	q.publisher.Count(protocol.CodeSkipped)
	return &protocol.Error{Code: protocol.CodeSkipped, Message: why + "; the record was not written, send it again when the earlier ones have ended"}
}

// IsBusy reports whether a publish has no answer yet. q may be nil.
func (q *Queue) IsBusy() bool {
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count > 0
}

// AwaitIdle waits until all publishes have their answers, or ctx ends.
func (q *Queue) AwaitIdle(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.room.Signal()
	})
	defer stop()
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.count > 0 && ctx.Err() == nil {
		q.room.Wait()
	}
}

// Close makes Add drop publishes. Those that already wait are still carried out.
func (q *Queue) Close() {
	if q == nil {
		return
	}
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.room.Signal()
}
