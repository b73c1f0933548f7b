package cache

// A mapping may show one record under many keys. A long record is stored once: it has a segment of
// its own, with an entry for each key, and the segment stays unframed. Each read of an entry makes
// its own frame. So the log holds the record once, plus its keys, and many keys do not cause many
// evictions.

// sharedPerSegment decides when a record is stored once for several keys: when fewer than this many
// of its size fill a segment. A shorter record is copied for each key, so that readers share the
// frames.
const sharedPerSegment = 64

// shared returns the segment for record i if the record is stored once for several keys, else nil.
func (l *Log) shared(batch *Batch, i int, arrived int64) *segment {
	if batch.SameAsPrevious == nil {
		return nil
	}
	b := &l.build
	if i > 0 && batch.SameAsPrevious(i) {
		if s := b.last(); s.shared {
			return s
		}
		return nil
	}
	entries, keys := 1, len(batch.Records[i].Key)+maxVarint
	for ; i+entries < len(batch.Records) && batch.SameAsPrevious(i+entries); entries++ {
		keys += len(batch.Records[i+entries].Key) + maxVarint
	}
	if entries == 1 {
		return nil
	}
	content := batch.Keep(nil, i)
	if len(content)*sharedPerSegment < l.store.cfg.SegmentBytes {
		return nil
	}
	s := b.roll(arrived)
	s.phase, s.unframed, s.shared = segmentClosed, true, true
	s.arena, s.keys, s.entries = clip(content), make([]byte, 0, keys), make([]entry, 0, entries)
	return s
}
