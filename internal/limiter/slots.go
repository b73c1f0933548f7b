package limiter

import "sync/atomic"

// Slots is a concurrency limit that refuses instead of waiting. The zero value is ready to use.
type Slots struct{ inUse atomic.Int64 }

// Acquire acquires n slots, unless more than most would then be in use. After true, Release must
// follow. A limit below 1 means none.
func (s *Slots) Acquire(n, most int64) bool {
	if taken := s.inUse.Add(n); taken <= most || most < 1 {
		return true
	}
	s.Release(n)
	return false
}

// Release releases n slots.
func (s *Slots) Release(n int64) { s.inUse.Add(-n) }

// InUse returns how many slots are in use.
func (s *Slots) InUse() int64 { return s.inUse.Load() }
