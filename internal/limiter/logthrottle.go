package limiter

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/mono"
)

// A LogThrottle keeps a recurring event from flooding the log. The first line is always allowed, and starts an
// interval in which only a few more are, or none.
//
// The zero value is ready to use, and it is safe for concurrent use.
type LogThrottle struct {
	// mutedUntil is the end of the current interval once its lines are used up. It lets a flood of events
	// return without taking the lock.
	mutedUntil atomic.Int64

	mu          sync.Mutex
	intervalEnd int64 // by mono.Now
	lines       int   // how many lines were allowed in the current interval
}

// Allow reports whether a line may be logged now, at one line per interval.
func (t *LogThrottle) Allow(interval time.Duration) bool { return t.AllowBurst(1, interval) }

// AllowBurst reports whether a line may be logged now, at burst lines per interval.
func (t *LogThrottle) AllowBurst(burst int, interval time.Duration) bool {
	now := mono.Now()
	if now < t.mutedUntil.Load() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if now >= t.intervalEnd {
		t.intervalEnd, t.lines = now+int64(interval), 0
	}
	if t.lines >= burst {
		return false
	}
	t.lines++
	if t.lines == burst {
		t.mutedUntil.Store(t.intervalEnd)
	}
	return true
}

// Reset ends the current interval, so that the next line is allowed. Call it when the event has changed in a way
// that an operator should see at once.
func (t *LogThrottle) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.intervalEnd = 0
	t.mutedUntil.Store(0)
}

// LogSampler returns a new LogThrottle in the form that zerolog's Logger.Sample takes.
func LogSampler(burst int, interval time.Duration) zerolog.Sampler {
	return &logSampler{burst: burst, interval: interval}
}

type logSampler struct {
	throttle LogThrottle
	burst    int
	interval time.Duration
}

func (s *logSampler) Sample(zerolog.Level) bool { return s.throttle.AllowBurst(s.burst, s.interval) }
