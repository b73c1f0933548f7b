package node

import (
	"sync"
	"time"
)

// progressTimeout is how long a node that knows the topics waits for the cluster to start one more
// partition.
const progressTimeout = 10 * time.Second

// progress distinguishes slow work from work that has stopped. The zero value is ready to use.
type progress struct {
	mu   sync.Mutex
	left int
	at   time.Time // when left last decreased
}

// continues reports whether left has decreased within the last progressTimeout. The first call
// counts as a decrease.
func (p *progress) continues(left int, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at.IsZero() || left < p.left {
		p.at = now
	}
	p.left = left
	return now.Sub(p.at) < progressTimeout
}
