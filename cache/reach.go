package cache

import "time"

// Reach returns how far back the store has all records that its logs were given: to the oldest record, but not beyond
// the TTL or the newest record that was evicted. ok is false if it has no records.
func (s *Store) Reach() (reach time.Duration, ok bool) {
	oldest := int64(noOldest)
	for _, l := range s.all() {
		oldest = min(oldest, l.firstTime())
	}
	if oldest == noOldest {
		return 0, false
	}
	age := s.millis(s.cfg.Now()) - max(oldest, s.evictedUpTo.Load())
	return time.Duration(min(max(age, 0), s.ttl)) * time.Millisecond, true
}

// firstTime returns when the log's first entry arrived, as Store.millis counts it, or noOldest. It prefers an earlier
// timestamp, because a fill gives many records the arrival of the newest among them.
func (l *Log) firstTime() int64 {
	l.rw.RLock()
	defer l.rw.RUnlock()
	if l.start == l.end {
		return noOldest
	}
	s := locate(l.segs, l.start)
	if timestamp := s.at(l.start).timestamp; timestamp > 0 {
		return min(s.arrivedAt(l.start), l.store.millis(time.UnixMilli(timestamp)))
	}
	return s.arrivedAt(l.start)
}

// Keeps reports whether the store would keep some more bytes of records that have arrived at a time. It would if it
// has room for them, or has older records to evict.
func (s *Store) Keeps(bytes int64, arrived time.Time) bool {
	if s.Room() >= bytes {
		return true
	}
	s.evict.Lock()
	defer s.evict.Unlock()
	l := s.oldestLog()
	return l != nil && l.oldest.Load() < s.millis(arrived)
}
