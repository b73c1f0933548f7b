package limits

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
)

// State is the limits of a server, how often each was reached, and the memory that all clients
// use together.
type State struct {
	*Limits

	// Held is how many bytes are kept for clients: what their sockets have not taken, and large
	// messages that are not complete.
	Held atomic.Int64

	// Windows is the memory for clients that keep their compression window.
	Windows WindowBudget

	// Limited counts how often each limit was reached.
	Limited Tallies

	// CPU limits the CPU that clients use together.
	CPU *sched.Scheduler

	// Fetches limits their fetches from Kafka.
	Fetches *fetchqueue.Scheduler

	log zerolog.Logger
}

// New makes a State. The limits must have their defaults.
func New(l *Limits, cpu *sched.Scheduler, fetches *fetchqueue.Scheduler, log zerolog.Logger) *State {
	b := &State{Limits: l, Limited: NewTallies(limitNames[:]...), CPU: cpu, Fetches: fetches, log: log}
	b.Windows.state = b
	names := map[fetchqueue.Obstacle]string{fetchqueue.Permits: Replays, fetchqueue.Rate: ReplayBytes}
	fetches.SetLimits(fetchqueue.Limits{
		Permits: l.Replays, BytesPerSecond: l.ReplayBytes,
		Reached: func(limit fetchqueue.Obstacle) { b.Reached(names[limit]) },
	})
	return b
}

// Reached counts that a limit was reached. It logs that at most once a minute.
func (b *State) Reached(limit string) {
	b.Limited[limit].Warn(&b.log).Str("limit", limit).Msg("limit reached; logged at most once a minute")
}

// Full reports whether all clients together use more memory than the limit.
func (b *State) Full() bool { return b.PendingBytes > 0 && b.Held.Load() > b.PendingBytes }

// Reserve waits until it can add n bytes to Held, from which the caller must take them again. It leaves a quarter of
// the limit free, because a node that is Full disconnects slow clients. Its only error is that of ctx.
func (b *State) Reserve(ctx context.Context, n int64) error {
	for {
		held := b.Held.Load()
		if b.PendingBytes <= 0 || held+n <= b.PendingBytes/4*3 {
			if b.Held.CompareAndSwap(held, held+n) {
				return nil
			}
		} else if err := mono.Sleep(ctx, 20*time.Millisecond); err != nil {
			b.Reached(PendingBytes)
			return err
		}
	}
}

// logEvery is how often a repeated event is logged.
const logEvery = time.Minute

// A Tally counts a recurring event for the metrics, and throttles its warning in the log.
type Tally struct {
	Count    atomic.Int64
	throttle limiter.LogThrottle
}

// Warn counts the event. It returns a line for the log, or nil if the last one is less than
// logEvery ago. The methods of a nil Event do nothing.
func (t *Tally) Warn(log *zerolog.Logger) *zerolog.Event {
	times := t.Count.Add(1)
	if !t.throttle.Allow(logEvery) {
		return nil
	}
	return log.Warn().Int64("times", times)
}

// Tallies has a Tally for each of several names.
type Tallies map[string]*Tally

// NewTallies returns Tallies that are all 0.
func NewTallies(names ...string) Tallies {
	ts := make(Tallies, len(names))
	for _, name := range names {
		ts[name] = new(Tally)
	}
	return ts
}
