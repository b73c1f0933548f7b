package past

import (
	"sync"
	"time"
)

const (
	maxRecentBytes = 32 << 20
	// recentTime is short so that batches take no memory between crowds, and do not show records for long that Kafka
	// has compacted away.
	recentTime = 5 * time.Second
)

// A recentList evicts what was fetched, for all partitions and oldest first: after recentTime, or above maxRecentBytes.
type recentList struct {
	entries []recentEntry
	bytes   int
	expiry  *time.Timer // It is nil before the first entry.
}

type recentEntry struct {
	size    int
	expires time.Time
	evict   func()
}

// add adds an entry. mu guards the list, and is held by the caller and during evict.
func (l *recentList) add(mu *sync.Mutex, size int, evict func()) {
	l.entries = append(l.entries, recentEntry{size, time.Now().Add(recentTime), evict})
	l.bytes += size
	if l.expiry == nil {
		l.expiry = time.AfterFunc(recentTime, func() {
			mu.Lock()
			defer mu.Unlock()
			l.trim()
		})
	}
	l.trim()
}

func (l *recentList) trim() {
	for len(l.entries) > 0 {
		oldest := l.entries[0]
		left := time.Until(oldest.expires)
		if left > 0 && (l.bytes <= maxRecentBytes || len(l.entries) == 1) {
			l.expiry.Reset(left)
			return
		}
		l.entries[0] = recentEntry{}
		l.entries, l.bytes = l.entries[1:], l.bytes-oldest.size
		oldest.evict()
	}
}
