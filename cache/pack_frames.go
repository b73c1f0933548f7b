package cache

import "slices"

// A slow Frame, such as one that decodes Avro, takes several times as long as all else that a reader does for a
// record. So Store.Pack makes such frames once, and packs them instead of the content. Log.Pack leaves that to it,
// because a starting node may be waiting.

// maxFramedSegments is how many times Config.SegmentBytes the frames of one segment may take. A schema can make a
// value far longer, and such a segment keeps its content.
const maxFramedSegments = 16

// needsFrames reports whether a segment of the log should be packed as frames. The caller holds the read lock.
func (l *Log) needsFrames(s *segment) bool { return s.unframed && !s.shared && isSlow(l.maxUnframed) }

// withFrames returns a copy of the log's segment s that has frames and no pages. was is an earlier copy of s. Of the
// result's entries only the ends are valid. The result is nil if the frames are too long, if s has left the log, or
// if the packer has given up.
func (p *packer) withFrames(l *Log, s, was *segment) *segment {
	framed := &segment{entries: make([]entry, len(was.entries))}
	for from := was.base; from < was.end(); {
		m, to := l.noteStep(s, from)
		if m == nil {
			return nil
		}
		limit, sources := maxFramedSegments*l.store.cfg.SegmentBytes, m.sources
		for ; from < to && len(framed.arena) <= limit; from++ {
			if len(sources) > 0 && sources[0].index == from {
				framed.arena = m.appendFrame(framed.arena, &sources[0])
				sources = sources[1:]
			}
			framed.entries[from-was.base].end = uint32(len(framed.arena))
		}
		m.release()
		if len(framed.arena) > limit || !p.worked(packStep) {
			return nil
		}
	}
	framed.arena = clip(framed.arena)
	return framed
}

// noteStep notes the sources of as many entries of s as one read may have, from an index on, and returns their end.
// Gaps and expired entries get no frame. The maker is nil if s has left the log, or no longer needs frames.
func (l *Log) noteStep(s *segment, from Index) (_ *maker, to Index) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	if !slices.Contains(l.segs, s) || !l.needsFrames(s) {
		return nil, 0
	}
	m := l.newMaker()
	to = min(s.end(), from+Index(l.maxUnframed))
	for i := max(from, l.start); i < to; i++ {
		if s.at(i).key != keyGap {
			m.note(l, s, i)
		}
	}
	return m, to
}
