package wsedge

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// maxEarlyQuestions limits the early questions of all sessions, to half of what a webhook is asked at once.
// Otherwise a crowd would queue sixteen times as many, and they would time out.
const maxEarlyQuestions = 32

// answersPerEarlyQuestion is how many timely answers raise the limit of early questions by one. The limit then grows by
// about a tenth in each round trip, so only a few questions are late when it exceeds what a webhook can do.
const answersPerEarlyQuestion = 10

// A deciderLoad counts what waits for the Decider on all routes, and admits the early questions of opQueues.
//
// After a timeout or a late answer it admits none. A webhook with few workers still works on the questions that have
// timed out, so early questions for the clients' retries would keep it overloaded. Timely answers then raise the limit
// step by step, because on a busy node some op always waits. When none does, the whole limit applies again.
type deciderLoad struct {
	questions atomic.Int64 // The Decider has not answered these yet.
	early     limiter.Slots

	mu sync.Mutex
	// waiting counts the queued ops that need a permission, and the open questions other than renewals. Questions alone
	// would not do, because a queue has none open between two ops.
	waiting int
	// answersNeeded is how many more timely answers restore the whole limit.
	answersNeeded int64
}

// acquireEarly reports whether an early question may start. If so, releaseEarly must follow.
func (l *deciderLoad) acquireEarly() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	limit := (maxEarlyQuestions*answersPerEarlyQuestion - l.answersNeeded) / answersPerEarlyQuestion
	return limit > 0 && l.early.Acquire(1, limit) // Slots takes 0 for no limit.
}

func (l *deciderLoad) releaseEarly() { l.early.Release(1) }

func (l *deciderLoad) addWaiting(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting += n
	if l.waiting == 0 {
		l.answersNeeded = 0
	}
}

func (l *deciderLoad) noteTimeout() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting > 0 {
		l.answersNeeded = maxEarlyQuestions * answersPerEarlyQuestion
	}
}

func (l *deciderLoad) noteTimelyAnswer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answersNeeded = max(0, l.answersNeeded-1)
}

// A countedDecider reports its questions, their timeouts and their timely answers to a deciderLoad.
type countedDecider struct {
	auth.Decider
	load *deciderLoad
}

func (d countedDecider) Decide(ctx context.Context, q auth.Question) (auth.Decision, error) {
	d.load.questions.Add(1)
	defer d.load.questions.Add(-1)
	if !q.Fresh { // No op waits for a renewal, and a busy node always has some open.
		d.load.addWaiting(1)
		defer d.load.addWaiting(-1)
	}
	decision, err := d.Decider.Decide(ctx, q)
	if cause, ok := errors.AsType[net.Error](err); ok && cause.Timeout() || decision.Late {
		d.load.noteTimeout()
	} else if decision.Timely {
		d.load.noteTimelyAnswer()
	}
	return decision, err
}
