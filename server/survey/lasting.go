package survey

import "time"

// lasting knows for how long conditions have held without a break. It is asked in rounds, and forgets a
// condition that is not named in one. The zero value is ready for begin.
type lasting[K comparable] struct {
	last, current map[K]time.Time // since when each holds
}

// begin begins a round.
func (l *lasting[K]) begin() { l.last, l.current = l.current, make(map[K]time.Time) }

// holds notes that a condition holds, and returns for how long it has.
func (l *lasting[K]) holds(key K, now time.Time) time.Duration {
	since, held := l.last[key]
	if !held {
		since = now
	}
	l.current[key] = since
	return now.Sub(since)
}
