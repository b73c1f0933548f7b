package cache

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A segment is packed once its newest record is a minute old: its arena is replaced by compressed pages (pages.go).
// Until then many readers may want the same frames, and a busy cache may evict them anyway. The packer compresses
// without a lock, so it delays neither appends, nor reads, nor expiry.

const (
	defaultPackAfter = time.Minute
	// Store.Pack pauses after each packStep bytes. A step takes a third of a millisecond, which is the most that a
	// live record waits for the packer's core. So it packs 50 to 90 MB a second, with up to a quarter of a core.
	packStep  = 128 << 10
	packPause = time.Millisecond
	// minClosedPages is how many pages the last segment of a log must fill before it is closed for packing. Without
	// this minimum, a quiet log would have a segment for each record.
	minClosedPages = 16
)

// Pack packs the old segments of all logs, at a pace that leaves the CPU to live records. It returns when it has
// visited each log, or when ctx ends. One goroutine calls it about once a second. That must not be the one that calls
// Sweep, because a large backlog takes many seconds.
func (s *Store) Pack(ctx context.Context) {
	unpaused := 0
	p := packer{pageBytes: s.pageBytes, afterPage: func(bytes int) bool {
		if unpaused += bytes; unpaused < packStep {
			return true
		}
		unpaused = 0
		return mono.Sleep(ctx, packPause) == nil
	}}
	for _, l := range s.all() {
		if !l.pack(&p) {
			return
		}
	}
}

// Pack packs the log's old segments at once, which takes about 3 ms for each MB. Whoever appends old records in bulk
// calls it after each batch, or they could exceed the budget before Store.Pack reaches them. Any goroutine may call it.
func (l *Log) Pack() {
	l.pack(&packer{pageBytes: l.store.pageBytes, afterPage: func(int) bool { return true }})
}

// pack returns false if the packer has given up.
func (l *Log) pack(p *packer) bool {
	before := l.store.millis(l.store.cfg.Now()) - l.store.packAfter
	l.closeLast(before)
	for from := Index(0); ; {
		s, was := l.nextToPack(from, before)
		if s == nil {
			return true
		}
		arena, pages, ok := p.compress(&was)
		if !ok {
			return false
		}
		l.replaceArena(s, arena, pages)
		from = was.end()
	}
}

// closeLast ends the last segment if it began before a time, as Store.millis counts it. A slow log would otherwise
// keep up to a whole segment unpacked for hours, and there may be thousands of such logs.
func (l *Log) closeLast(before int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segs) == 0 {
		return
	}
	s := l.segs[len(l.segs)-1]
	if s.phase != segmentOpen || s.first > before || len(s.arena) < minClosedPages*l.store.pageBytes {
		return
	}
	closed := *s
	l.build.close(&closed)
	l.replace(s, closed)
}

// nextToPack returns the first segment from an index on that is due, and a copy of it for use without the lock.
func (l *Log) nextToPack(from Index, before int64) (*segment, segment) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	first := sort.Search(len(l.segs), func(n int) bool { return l.segs[n].base >= from })
	for _, s := range l.segs[first:] {
		if s.phase == segmentClosed && s.newest <= before {
			return s, *s
		}
	}
	return nil, segment{}
}

// replaceArena gives a segment its packed arena, unless it has left the log or another packer was faster.
func (l *Log) replaceArena(s *segment, arena []byte, pages *pageTable) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.segs, s) || s.phase != segmentClosed {
		return
	}
	packed := *s
	packed.phase, packed.arena, packed.pages = segmentPacked, arena, pages
	packed.keys, packed.entries = trimmed(s.keys), trimmed(s.entries)
	l.replace(s, packed)
}

// trimmed is a stricter clip. It is worth its copy, because a packed segment may stay for hours.
func trimmed[T any](s []T) []T {
	if cap(s)-len(s) <= cap(s)/64 {
		return s
	}
	return slices.Clone(s)
}

// replace overwrites a segment of the log with another form of the same entries. The caller holds mu.
func (l *Log) replace(s *segment, with segment) {
	l.segBytes += with.bytes() - s.bytes()
	l.rw.Lock()
	*s = with
	l.rw.Unlock()
	l.account()
}
