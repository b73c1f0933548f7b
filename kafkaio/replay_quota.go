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
// replays. They go on at half the rate that the broker has lately served, and that rate doubles each minute. Counting
// fetches fits a quota of bytes and one of request time alike.
type fetchPacer struct {
	// turn has one slot. The fetch that holds it waits for its time, so fetches start in the order of their arrival.
	turn chan struct{}

	mu       sync.Mutex
	served   [quotaSeconds]servedSecond
	rate     float64   // This many fetches may start in a second at pauseEnd. It is 0 before the first throttle.
	pauseEnd time.Time // The last throttle ends then.
	next     time.Time // The next fetch may start then.
}

// A servedSecond counts the fetches that were answered in one second of mono.Milliseconds.
type servedSecond struct{ second, fetches int64 }

func newFetchPacer() *fetchPacer { return &fetchPacer{turn: make(chan struct{}, 1)} }

// wait returns when a fetch may start, or with the error of ctx.
func (p *fetchPacer) wait(ctx context.Context) error {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-p.turn }()
	// A throttle may come during the sleep.
	for left := p.tryStart(); left > 0; left = p.tryStart() {
		if err := mono.Sleep(ctx, left); err != nil {
			return err
		}
	}
	return nil
}

// tryStart returns how long the next fetch must still wait. If that is 0, the fetch counts as started.
func (p *fetchPacer) tryStart() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.rate == 0 || now.Before(p.next) {
		return max(0, p.next.Sub(now))
	}
	rate := p.rate * math.Exp2(now.Sub(p.pauseEnd).Minutes())
	p.next = now.Add(time.Duration(float64(time.Second) / rate))
	return 0
}

// answered records the throttle time of a fetch's answer, which is 0 within the quota.
func (p *fetchPacer) answered(throttle time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, second := time.Now(), mono.Milliseconds()/1000
	if throttle <= 0 {
		count := &p.served[uint64(second)%quotaSeconds]
		if count.second != second {
			*count = servedSecond{second: second}
		}
		count.fetches++
		return
	}
	// Fetches that were already under way report the same excess, so they only extend the pause.
	if !now.Before(p.pauseEnd) {
		var fetches int64
		for _, count := range p.served {
			if second-count.second < quotaSeconds {
				fetches += count.fetches
			}
		}
		p.rate = max(minFetchRate, float64(fetches)/quotaSeconds/2)
	}
	if end := now.Add(throttle); end.After(p.pauseEnd) {
		p.pauseEnd, p.next = end, end
	}
}
