package kafkaio

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// quotaSeconds is for how long Kafka averages a client's use, by default.
	quotaSeconds = 11
	// minFetchRate keeps replays going after a throttle that they have not caused, as when the feed catches up.
	minFetchRate = 1.0
)

// A fetchPacer spaces the replays' fetches from one broker after it has throttled one of them. Replays share Kafka's
// quota with the live feed, which the broker throttles too while the quota is exceeded. So a throttle pauses all
// replays. They go on at half the rate that the broker has lately served, and that rate doubles each minute.
//
// A throttle does not say whether the quota is of bytes or of request time, so a fetch must be within only one of the
// two rates, of fetches and of bytes. If the other one matters, the next throttle comes soon, and corrects that.
type fetchPacer struct {
	// turn has one slot. The fetch that holds it waits for its time, so fetches start in the order of their arrival.
	turn chan struct{}

	mu       sync.Mutex
	served   [quotaSeconds]servedSecond
	rate     float64   // This many fetches may start in a second at pauseEnd. It is 0 before the first throttle.
	byteRate float64   // More may start if they have only this many bytes in a second.
	overrun  int       // This is the size of the last answer that exceeded its limit, because a batch comes whole.
	pauseEnd time.Time // The last throttle ends then.
	next     time.Time // The next fetch may start then.
}

// A servedSecond counts the fetches that were answered in one second of mono.Milliseconds.
type servedSecond struct{ second, fetches, bytes int64 }

// A pacedFetch is a fetch that may start.
type pacedFetch struct {
	maxBytes int
	expected int // The pacer has counted so many bytes for it.
}

func newFetchPacer() *fetchPacer { return &fetchPacer{turn: make(chan struct{}, 1)} }

// wait returns when a fetch with a limit of bytes may start, or with the error of ctx.
func (p *fetchPacer) wait(ctx context.Context, maxBytes int) (pacedFetch, error) {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return pacedFetch{}, ctx.Err()
	}
	defer func() { <-p.turn }()
	for { // A throttle may come during the sleep.
		f, left := p.tryStart(maxBytes)
		if left <= 0 {
			return f, ctx.Err()
		}
		if err := mono.Sleep(ctx, left); err != nil {
			return f, err
		}
	}
}

// tryStart returns how long the next fetch must still wait. If that is 0, the fetch counts as started.
func (p *fetchPacer) tryStart(maxBytes int) (pacedFetch, time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, f := time.Now(), pacedFetch{maxBytes, max(maxBytes, p.overrun)}
	if now.Before(p.next) {
		return f, p.next.Sub(now)
	}
	p.next = now.Add(p.interval(now, f.expected))
	return f, 0
}

// interval returns for how long a fetch of a size delays the next. The caller holds mu.
func (p *fetchPacer) interval(now time.Time, bytes int) time.Duration {
	if p.rate == 0 {
		return 0
	}
	seconds := 1 / p.rate
	if p.byteRate > 0 {
		seconds = min(seconds, float64(bytes)/p.byteRate)
	}
	return time.Duration(seconds * float64(time.Second) / math.Exp2(max(0, now.Sub(p.pauseEnd).Minutes())))
}

// answered records the size of a fetch's answer and its throttle time, which is 0 within the quota.
func (p *fetchPacer) answered(f pacedFetch, bytes int, throttle time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, second := time.Now(), mono.Milliseconds()/1000
	if throttle <= 0 {
		count := &p.served[uint64(second)%quotaSeconds]
		if count.second != second {
			*count = servedSecond{second: second}
		}
		count.fetches++
		count.bytes += int64(bytes)
		if bytes > f.maxBytes {
			p.overrun = bytes
		}
		p.next = p.next.Add(max(0, p.interval(now, bytes)-p.interval(now, f.expected)))
		return
	}
	// Fetches that were already under way report the same excess, so they only extend the pause.
	if !now.Before(p.pauseEnd) {
		var fetches, bytes int64
		for _, count := range p.served {
			if second-count.second < quotaSeconds {
				fetches, bytes = fetches+count.fetches, bytes+count.bytes
			}
		}
		p.rate = max(minFetchRate, float64(fetches)/quotaSeconds/2)
		p.byteRate = float64(bytes) / quotaSeconds / 2
	}
	if end := now.Add(throttle); end.After(p.pauseEnd) {
		p.pauseEnd, p.next = end, end
	}
}
