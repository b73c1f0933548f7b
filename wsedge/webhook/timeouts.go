package webhook

import (
	"context"
	"sync"
	"time"
)

// timeouts limits how long the questions that were sent wait for their answers.
//
// A service with few workers queues questions, and the node's early questions make that queue long. The wait behind
// them is not the service's failure, so each answer to one restarts the timeouts of the questions behind it. Otherwise
// ops would fail that the service could have answered one at a time, and their retries would add to its queue.
type timeouts struct {
	limit time.Duration

	mu   sync.Mutex
	open map[*timeout]struct{}
}

type timeout struct {
	sent   time.Time
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// start returns the context for a question that is sent now. The caller must call stop.
func (ts *timeouts) start(ctx context.Context) (context.Context, *timeout) {
	ctx, cancel := context.WithCancelCause(ctx)
	t := &timeout{sent: time.Now(), cancel: cancel}
	t.timer = time.AfterFunc(ts.limit, func() { cancel(context.DeadlineExceeded) })
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.open[t] = struct{}{}
	return ctx, t
}

func (ts *timeouts) stop(t *timeout) {
	ts.mu.Lock()
	delete(ts.open, t)
	ts.mu.Unlock()
	t.timer.Stop()
	t.cancel(nil)
}

// restartBehind is called for the answer to an early question. Questions that were sent shortly before it count as
// behind it too, because each has its own connection, so the service may have got them in any order.
func (ts *timeouts) restartBehind(early *timeout) {
	from := early.sent.Add(-ts.limit / 10)
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for t := range ts.open {
		if t.sent.After(from) {
			t.timer.Reset(ts.limit)
		}
	}
}
