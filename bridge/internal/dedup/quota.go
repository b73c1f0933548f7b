package dedup

import (
	"maps"
	"sync"
	"time"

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
	mu sync.Mutex
	// refilledAt is the time, by mono.Now, at which each user's token bucket is full again.
	refilledAt map[string]int64
	// prunedAt is when users with a full bucket were last removed from the map.
	prunedAt int64
}

// charge counts bytes that were read for a user, and returns how long that user must wait before the next read.
func (b *readQuotas) charge(user string, bytes int) time.Duration {
	now := mono.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.refilledAt == nil {
		b.refilledAt = make(map[string]int64)
	}
	if now-b.prunedAt > int64(time.Second) {
		maps.DeleteFunc(b.refilledAt, func(_ string, at int64) bool { return at <= now })
		b.prunedAt = now
	}
	at, known := b.refilledAt[user]
	if !known && len(b.refilledAt) >= maxUsers {
		return time.Second
	}
	at = max(at, now) + int64(bytes)*int64(time.Second)/userBytesPerSecond
	b.refilledAt[user] = at
	return max(0, time.Duration(at-now)-burst)
}
