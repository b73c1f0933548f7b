package cache

import (
	"math"
	"slices"
)

// A node that starts gets its older records back while new ones arrive and clients read. So a log can also grow at
// its start. The caller appends a range of older records to a staging log, which counts towards the budget and has no
// readers. Prepend then moves its segments to the front of the real log. No index of a reader changes by that.
//
// Indexes are never reused, because ResetForPrepend reserves them, and a log takes no older records once it has
// dropped an entry.

const (
	// maxPrepended limits the reserved indexes, so that the links of a key's chain fit into 32 bits.
	maxPrepended = math.MaxUint32 / 2
	// longChain is how many links of a chain must be followed before a Prepender remembers where they have led.
	longChain = 8
)

// A Prepender adds older records to the start of one log. Only one goroutine at a time may use it.
type Prepender struct {
	log   *Log
	floor Index // This is the lowest of the reserved indexes.
	// The log has dropped no entry and was not reset for as long as its Start and Base equal these two.
	start Index
	base  Position
	// isClosed is true once a staging log has lost entries, because the next ones may still link to those.
	isClosed bool
	// early has an early entry of each frequent key, by its hash. Without it, each call would follow the whole chain.
	early map[uint32]Index
}

// ResetForPrepend is Reset, and reserves indexes for up to so many older entries. If it reserves any, all present
// readers get Behind.
func (l *Log) ResetForPrepend(head Position, entries int64) *Prepender {
	l.mu.Lock()
	reserved := Index(min(max(entries, 0), maxPrepended))
	if !l.dropped {
		l.reset(head, reserved+min(reserved, 1)) // One more is left out, because readers may wait at the old end.
	}
	p := &Prepender{log: l, floor: l.start - reserved, start: l.start, base: head, early: make(map[uint32]Index)}
	l.mu.Unlock()
	l.store.notify(l)
	return p
}

// Stage returns an empty staging log whose first record will follow a position. The caller must pass it to Prepend or
// Discard. Sweep does not visit it, so the caller must not keep it for long.
func (p *Prepender) Stage(base Position) *Log {
	// It has no topic, so that the store's listener does not take it for the real log.
	staged := &Log{store: p.log.store, partition: p.log.partition, base: base, head: base}
	staged.account()
	return staged
}

// Discard frees a staging log.
func (p *Prepender) Discard(staged *Log) { staged.drop() }

// Prepend moves the entries of a staging log to the start of the log, and frees the staging log. The caller promises
// that it has all records between its Base and that of the log. Readers and Append continue meanwhile.
//
// It returns the log's new Base, and whether the log can take still older records. It cannot once either log has
// dropped an entry, because of the TTL or the budget. If the log itself has, it takes none of the remaining entries.
func (p *Prepender) Prepend(staged *Log) (base Position, takesMore bool) {
	defer staged.drop()
	store := p.log.store
	store.expired.Add(staged.expire(store.millis(store.cfg.Now()) - store.ttl))
	staged.finishStaging()
	staged.Pack()
	// The staging log stays in the eviction queue, so a full store evicts its oldest entries and not those just moved.
	for !p.isClosed {
		run := staged.takeLast()
		if !p.attach(run) {
			p.isClosed = true
			break
		}
		store.enqueue(p.log)
		if run.segment == nil {
			p.isClosed = run.from > 0
			break
		}
	}
	store.evictFor(nil, 0)
	return p.base, !p.isClosed
}

// finishStaging closes the last segment, and frees the key index, which the real log does not need.
func (l *Log) finishStaging() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.segs); n > 0 && l.segs[n-1].phase == segmentOpen {
		closed := *l.segs[n-1]
		closed.seal()
		l.replace(l.segs[n-1], closed)
	}
	l.index = keyIndex{}
	l.account()
}

// A stagedRun is one segment on its way from a staging log to the real one. It has the indexes of the staging log.
type stagedRun struct {
	segment *segment // It is nil if the staging log was empty.
	from    Index    // The entries before this one have expired.
	base    Position // The entry at from follows this position.
	gaps    []gapEntry

	frame       frameFunc
	maxUnframed int
}

// takeLast removes the last segment of a staging log. It needs no write lock, because that log has no readers.
func (l *Log) takeLast() stagedRun {
	l.mu.Lock()
	defer l.mu.Unlock()
	run := stagedRun{from: l.start, base: l.base, frame: l.frame, maxUnframed: l.maxUnframed}
	if len(l.segs) == 0 {
		return run
	}
	last := len(l.segs) - 1
	run.segment = l.segs[last]
	run.from = max(l.start, run.segment.base)
	run.base = l.at(run.from)
	kept := len(l.gaps)
	for kept > 0 && l.gaps[kept-1].index >= run.from {
		kept--
	}
	run.gaps, l.gaps = l.gaps[kept:], l.gaps[:kept]
	l.store.records.Add(int64(len(run.gaps)) - int64(l.end-run.from))
	l.segs[last] = nil
	l.segs, l.end = l.segs[:last], run.from
	l.segBytes -= run.segment.bytes()
	l.account()
	return run
}

// attach makes a run the start of the log, or returns false if it does not fit there.
func (p *Prepender) attach(run stagedRun) bool {
	l, s := p.log, run.segment
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dropped || l.start != p.start || l.base != p.base {
		return false
	}
	if s == nil {
		if l.base.After(run.base) { // The range has had offsets without records.
			l.rw.Lock()
			l.base, p.base = run.base, run.base
			l.rw.Unlock()
		}
		return true
	}
	size := Index(len(s.entries))
	if size > l.start-p.floor || l.end-l.start+size > math.MaxUint32 || s.pos(s.end()-1).After(l.base) {
		return false
	}

	shift := l.start - s.end()
	s.base += shift
	start := run.from + shift
	for k := range run.gaps {
		run.gaps[k].index += shift
	}
	joined, newKeys := p.joinChains(s, start)
	index := l.index.grown(len(newKeys))

	l.rw.Lock()
	l.index = index
	for _, i := range joined {
		next := i + Index(s.at(i).next)
		locate(l.segs, next).at(next).prev = s.at(i).next
	}
	for _, i := range newKeys {
		if e := s.at(i); e.key == keyNull {
			l.nullLast = uint64(i) + 1
		} else {
			l.index.insert(e.hash, i)
		}
	}
	l.segs = slices.Insert(l.segs, 0, s)
	l.gaps = slices.Insert(l.gaps, 0, run.gaps...)
	l.start, l.base = start, run.base
	if l.maxUnframed == 0 { // The log has had no batch of its own.
		l.frame, l.maxUnframed = run.frame, run.maxUnframed
	}
	l.rw.Unlock()

	l.store.records.Add(int64(p.start-start) - int64(len(run.gaps)))
	p.start, p.base = start, run.base
	l.segBytes += s.bytes()
	l.account()
	return true
}

// joinChains visits the entries of s from an index on that were the newest of their key in the staging log. If the log
// has the key, it links the entry forward to the key's oldest one there, and lists it in joined. The others are in
// newKeys. The caller holds the log's mu.
func (p *Prepender) joinChains(s *segment, from Index) (joined, newKeys []Index) {
	for i := from; i < s.end(); i++ {
		e := s.at(i)
		if e.next != 0 || e.key == keyGap {
			continue
		}
		if oldest, ok := p.oldest(s.record(i).Key, e.hash); ok {
			e.next = uint32(oldest - i)
			joined = append(joined, i)
		} else {
			newKeys = append(newKeys, i)
		}
	}
	return joined, newKeys
}

// oldest returns the log's oldest entry with a key. The caller holds the log's mu.
func (p *Prepender) oldest(key []byte, hash uint32) (Index, bool) {
	l := p.log
	i, isFrequent := p.early[hash]
	if isFrequent {
		s := locate(l.segs, i)
		isFrequent = s.hasKey(s.at(i), key, hash)
	}
	if !isFrequent {
		var ok bool
		if i, ok = l.newest(key, hash); !ok {
			return 0, false
		}
	}
	for links := 0; ; links++ {
		back := Index(locate(l.segs, i).at(i).prev)
		if back == 0 {
			if isFrequent || links >= longChain {
				p.early[hash] = i
			}
			return i, true
		}
		i -= back
	}
}
