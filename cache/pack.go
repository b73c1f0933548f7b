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

// A packer packs segments, and reuses its buffers between them.
type packer struct {
	// pause is called after each step. If it returns false, the packer gives up. It is nil for Log.Pack.
	pause       func() bool
	unpaused    int // The packer has done the work of so many bytes since its last pause.
	hasGivenUp  bool
	arena, page []byte
}

func (p *packer) isInBackground() bool { return p.pause != nil }

// worked counts the work of compressing some bytes, pauses if that is due, and reports whether the packer may go on.
func (p *packer) worked(bytes int) bool {
	p.unpaused += bytes
	if p.isInBackground() && p.unpaused >= packStep && !p.hasGivenUp {
		p.unpaused, p.hasGivenUp = 0, !p.pause()
	}
	return !p.hasGivenUp
}

// Pack packs the old segments of all logs, at a pace that leaves the CPU to live records. It returns when it has
// visited each log, or when ctx ends. One goroutine calls it about once a second. That must not be the one that calls
// Sweep, because a large backlog takes many seconds.
func (s *Store) Pack(ctx context.Context) {
	p := packer{pause: func() bool { return mono.Sleep(ctx, packPause) == nil }}
	for _, l := range s.all() {
		p.pack(l)
	}
}

// Pack packs the log's old segments at once, which takes about 3 ms for each MB. Whoever appends old records in bulk
// calls it after each batch, or they could exceed the budget before Store.Pack reaches them. Any goroutine may call it.
func (l *Log) Pack() { new(packer).pack(l) }

func (p *packer) pack(l *Log) {
	before := l.store.millis(l.store.cfg.Now()) - l.store.packAfter
	l.closeLast(before)
	for from := Index(0); !p.hasGivenUp; {
		s, was, needsFrames := p.next(l, from, before)
		if s == nil {
			return
		}
		packed := was
		if needsFrames && p.isInBackground() {
			if framed := p.withFrames(l, s, &was); framed != nil {
				packed = *framed
			}
		}
		packed.phase = segmentPacked
		if needsFrames && !p.isInBackground() {
			packed.phase = segmentCompressed
		}
		p.compress(&packed, l.store.pageBytes)
		if !p.hasGivenUp {
			l.install(s, was.phase, &packed)
			l.store.evictFor(nil, 0) // Frames may take more than their content, even when they are compressed.
		}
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

// next returns the first segment from an index on that is due, and a copy of it for use without the lock.
func (p *packer) next(l *Log, from Index, before int64) (_ *segment, was segment, needsFrames bool) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	first := sort.Search(len(l.segs), func(n int) bool { return l.segs[n].base >= from })
	for _, s := range l.segs[first:] {
		if s.phase == segmentClosed && s.newest <= before || s.phase == segmentCompressed && p.isInBackground() {
			return s, *s, l.needsFrames(s)
		}
	}
	return nil, segment{}, false
}

// install gives a segment the phase and the arena of its packed copy, unless it has left the log or another packer
// was faster. The rest of the copy is not used, because the links of the entries may have changed meanwhile.
func (l *Log) install(s *segment, was segmentPhase, packed *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.segs, s) || s.phase != was {
		return
	}
	next := *s
	next.phase, next.unframed, next.arena, next.pages = packed.phase, packed.unframed, packed.arena, packed.pages
	next.keys, next.entries = trimmed(s.keys), trimmed(s.entries)
	if s.unframed && !packed.unframed {
		next.entries = slices.Clone(s.entries)
		for k := range next.entries {
			next.entries[k].end = packed.entries[k].end
		}
	}
	l.replace(s, next)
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
