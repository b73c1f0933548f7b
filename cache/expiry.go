package cache

import "math"

// Records leave a log at its start: one by one when they are older than the TTL, and a whole
// segment at a time when the store needs memory. A record that has left can no longer be read. Its
// memory is freed when the last record of its segment has left.

// noOldest stands for an empty log.
const noOldest = math.MaxInt64

// expire drops the records that arrived at or before a time, as Store.millis counts it, and returns
// their number.
func (l *Log) expire(before int64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Times can fall from one segment to the next, and entries leave only in order. So an expired entry takes all
	// earlier segments with it.
	var due Index
	for _, s := range l.segs {
		if s.first <= before {
			due = s.base
		}
	}
	var gone int64
	for len(l.segs) > 0 {
		s := l.segs[0]
		if s.newest <= before || s.base < due {
			gone += l.dropSegment()
			continue
		}
		to := max(l.start, s.base)
		for s.arrivedAt(to) <= before { // ends, as the newest record is younger
			to++
		}
		gone += l.dropTo(to)
		break
	}
	l.finishDrop()
	return gone
}

// skipExpired leaves the log as if n records up to a position had been appended and had expired. Waiting for the next
// Sweep would show them to readers until then. The caller holds mu.
func (l *Log) skipExpired(n int, last Position) {
	l.store.expired.Add(l.records() + int64(n))
	l.reset(last, Index(n))
}

// dropSegment drops the oldest segment and returns its number of records. The caller holds mu and
// calls finishDrop afterwards.
func (l *Log) dropSegment() int64 { return l.dropTo(l.segs[0].end()) }

// dropTo moves the start of the log to an index in the oldest segment or at its end. It holds the
// write lock for a bounded number of entries at a time.
func (l *Log) dropTo(to Index) int64 {
	var gone int64
	s := l.segs[0]
	for l.start < to {
		l.rw.Lock()
		for stop := min(to, l.start+lockStep); l.start < stop; l.start++ {
			e := s.at(l.start)
			switch e.key {
			case keyGap:
				l.gaps[0] = gapEntry{}
				l.gaps = l.gaps[1:]
				gone--
			case keyNull:
				if l.nullLast == uint64(l.start)+1 {
					l.nullLast = 0
				}
			default:
				l.index.remove(e.hash, l.start)
			}
			l.base = Position{e.epoch, e.seqno}
			gone++
		}
		if l.start == s.end() {
			// Move the elements, as a slice from l.segs[1:] would keep the dropped segment in
			// memory.
			l.segBytes -= s.bytes()
			copy(l.segs, l.segs[1:])
			l.segs[len(l.segs)-1] = nil
			l.segs = l.segs[:len(l.segs)-1]
		}
		l.rw.Unlock()
	}
	l.store.records.Add(-gone)
	return gone
}

// finishDrop shrinks the key index and updates the byte counts after entries have left. The caller
// holds mu.
func (l *Log) finishDrop() {
	if index := l.index.shrunk(); len(index.slots) != len(l.index.slots) {
		l.rw.Lock()
		l.index = index
		l.rw.Unlock()
	}
	l.account()
}

// account updates the store's byte count and the age that orders the eviction queue. The caller
// holds mu.
func (l *Log) account() {
	now := l.bytes()
	l.store.bytes.Add(now - l.counted)
	l.counted = now
	if len(l.segs) == 0 {
		l.oldest.Store(noOldest)
	} else {
		l.oldest.Store(l.segs[0].newest)
	}
}

// records returns the number of entries that are not gaps. The caller holds mu.
func (l *Log) records() int64 { return int64(l.end-l.start) - int64(len(l.gaps)) }
