package cache

import (
	"slices"
	"sort"
)

// Where frames are not ready, ReadAll makes them a run at a time. Runs end at fixed places in their segment, so that
// readers which began at different records come to want the same runs, and share them (recent.go).

const (
	// runPages is the size of a run in pages.
	runPages = 8
	// minRunPages is how many pages a read must ask for to make a run. A shorter read makes a single frame.
	minRunPages = 2
)

// ReadAll returns the records from an index on: at most maxBytes of frames, but at least one record
// if there is one. It returns only records that are stored together, so only an empty chunk means
// the end of the log. Any goroutine may call it. It allocates nothing unless frames must be made.
func (l *Log) ReadAll(from Index, maxBytes int) Chunk {
	c, m := l.locateChunk(from, maxBytes)
	if m != nil {
		c = m.fill(l, c)
		m.release()
	}
	return c.limitedTo(maxBytes)
}

// locateChunk is the first phase of ReadAll. If it returns a maker, the chunk has its own entries and no bytes yet.
func (l *Log) locateChunk(from Index, maxBytes int) (Chunk, *maker) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	if from < l.start || from > l.end {
		return Chunk{Behind: true}, nil
	}
	if from == l.end {
		return Chunk{From: from, Next: from}, nil
	}
	s := locate(l.segs, from)
	l.noteRead(s)
	to, gap := l.gapFrom(from)
	if gap != nil && to == from {
		return Chunk{From: from, Next: from + 1, Gap: gap, entries: s.entries[from-s.base : from-s.base+1]}, nil
	}
	to = min(to, s.end())
	if s.hasFrames() {
		start := s.frameStart(from)
		return Chunk{
			Bytes: s.arena[start:s.at(to-1).end], From: from, Next: to,
			start: start, entries: s.entries[from-s.base : to-s.base],
		}, nil
	}
	to = min(to, l.runEnd(s, from))
	if run, ok := l.store.recent.run(recentKey{l, to}); ok && run.From <= from {
		return run.startingAt(from), nil
	}
	if maxBytes < minRunPages*l.store.pageBytes {
		to = from + 1
	}
	m := l.newMaker()
	for i := from; i < to; i++ {
		m.note(l, s, i)
	}
	return Chunk{From: from, Next: to, entries: slices.Clone(s.entries[from-s.base : to-s.base])}, m
}

// runEnd returns the end of the run that has entry i of segment s. The caller holds the read lock.
func (l *Log) runEnd(s *segment, i Index) Index {
	if s.shared { // Each of these frames is long.
		return i + 1
	}
	size, k := runPages*l.store.pageBytes, int(i-s.base)
	endByte := (int(s.frameStart(i))/size + 1) * size
	rest := s.entries[k:min(len(s.entries), (k/l.maxUnframed+1)*l.maxUnframed)]
	return i + 1 + Index(sort.Search(len(rest)-1, func(n int) bool { return int(rest[n].end) >= endByte }))
}

// fill makes the bytes of a chunk from locateChunk.
func (m *maker) fill(l *Log, c Chunk) Chunk {
	if len(m.sources) == 1 {
		c.Bytes = m.frameOf(l, &m.sources[0])
		c.entries[0].end = uint32(len(c.Bytes))
	} else {
		c.Bytes = make([]byte, 0, m.expectedBytes())
		for k := range m.sources {
			c.Bytes = m.appendFrame(c.Bytes, &m.sources[k])
			c.entries[k].end = uint32(len(c.Bytes))
		}
		l.store.recent.addRun(recentKey{l, c.Next}, c)
	}
	c.Made = m.wasSlow()
	return c
}

// expectedBytes estimates the size of the frames of all sources.
func (m *maker) expectedBytes() (size int) {
	for k := range m.sources {
		src := &m.sources[k]
		size += int(src.span.to - src.span.from)
		if src.unframed {
			size += len(src.record.Key) + frameRoom
		}
	}
	return size
}
