package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

const (
	// timeLookupTTL is how long an answer is reused. If Kafka deletes its record meanwhile, the replay reports a gap.
	timeLookupTTL = 2 * time.Second
	// maxTimeLookups is how many lookups a partition remembers.
	maxTimeLookups = 16
)

// timeLookups has a partition's recent lookups by time, so that many readers need few requests to Kafka.
type timeLookups struct {
	mu     sync.Mutex
	recent []*timeLookup
}

type timeLookup struct {
	reset port.Epoch
	since int64
	done  chan struct{}

	// These are guarded by timeLookups.mu, and do not change after done is closed. After an error they stay zero.
	answer   timeAnswer
	answered time.Time
}

// serves reports whether the lookup has, or will have, the answer for a time.
func (l *timeLookup) serves(span ledgerSpan, since int64) bool {
	switch {
	case l.reset != span.reset || since < l.since:
		return false
	case l.answered.IsZero():
		return since == l.since
	case time.Since(l.answered) > timeLookupTTL:
		return false
	case l.answer.IsEnd && span.next > l.answer.Offset: // The newer records may have older timestamps.
		return false
	case since == l.since:
		return true
	case l.answer.limited != "" && l.answer.limited != port.SinceStart: // A later time may be known to be complete.
		return false
	case l.answer.Timestamp < 0:
		return l.answer.IsEnd
	}
	// All earlier records are older than l.since, so the same record is the first for each time up to its own.
	return since <= l.answer.Timestamp
}

// share returns the answer of a recent or running lookup that serves a time, or else that of ask.
func (c *timeLookups) share(ctx context.Context, span ledgerSpan, since int64, ask func() (timeAnswer, error)) (timeAnswer, error) {
	for {
		l, isNew := c.join(span, since)
		if isNew {
			answer, err := ask()
			c.finish(l, answer, err)
			return answer, err
		}
		if waitctx.Closed(ctx, l.done) != nil {
			return timeAnswer{}, ctx.Err()
		}
		// An error is not shared, because it may only mean that the other reader has gone.
		if !l.answered.IsZero() {
			return l.answer, nil
		}
	}
}

func (c *timeLookups) join(span ledgerSpan, since int64) (l *timeLookup, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.recent {
		if l.serves(span, since) {
			return l, false
		}
	}
	if len(c.recent) == maxTimeLookups {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	l = &timeLookup{reset: span.reset, since: since, done: make(chan struct{})}
	c.recent = append(c.recent, l)
	return l, true
}

func (c *timeLookups) finish(l *timeLookup, answer timeAnswer, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		l.answer, l.answered = answer, time.Now()
	} else {
		c.recent = slices.DeleteFunc(c.recent, func(other *timeLookup) bool { return other == l })
	}
	close(l.done)
}
