package dedup

import (
	"maps"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// maxSearchBytes is how much one search may read before it gives up with port.ErrUncertain. It is also the
	// burst of each user's rate limit, which refills at userBytesPerSecond.
	maxSearchBytes     = 1 << 30
	userBytesPerSecond = 1 << 20
	burst              = maxSearchBytes / userBytesPerSecond * time.Second
	// lookupBytes is what the offset lookups for one partition cost against the user's rate limit.
	lookupBytes = 16 << 10
	// maxUsers limits the users whose reads a node tracks. Further users are told to retry later.
	maxUsers = 1 << 16
)

// readQuotas rate-limits the bytes that each user's searches read from Kafka. The zero value is ready to use.
type readQuotas struct {
	mu    sync.Mutex
	rates map[string]limiter.Rate
	// prunedAt is when idle users were last removed from rates, by mono.Now.
	prunedAt int64
}

// charge counts bytes that were read for a user, and returns how long that user must wait before the next read.
func (q *readQuotas) charge(user string, bytes int) time.Duration {
	now := mono.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.rates == nil {
		q.rates = make(map[string]limiter.Rate)
	}
	if now-q.prunedAt > int64(time.Second) {
		maps.DeleteFunc(q.rates, func(_ string, r limiter.Rate) bool { return r.Idle(now) })
		q.prunedAt = now
	}
	rate, known := q.rates[user]
	if !known && len(q.rates) >= maxUsers {
		return time.Second
	}
	wait := rate.ChargeWithBurst(burst, now, bytes, userBytesPerSecond)
	q.rates[user] = rate
	return wait
}
