package cache

import "time"

// Copied is a record that is copied to the log of another node.
type Copied struct {
	Record
	// Content is the record's frame if Framed is set, else what Batch.Keep appended. It is
	// read-only, and valid for as long as it is referenced.
	Content []byte
	Framed  bool
	Shared  bool      // several entries share Content
	Arrived time.Time // Arrived is when the record's time in the cache began.
}

// Copy returns the records of one segment from an index on, up to and including position to, and
// makes no frames. If records after the index have left the log or are lost, it starts after them.
// before is the position that the first record follows, and next the index to continue from. No
// records: there are no more.
func (l *Log) Copy(from Index, to Position) (records []Copied, before Position, next Index) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	from, before = max(from, l.start), l.base
	for _, g := range l.gaps {
		if !g.gap.At.After(to) {
			from = max(from, g.index+1)
		}
	}
	if from > l.start {
		before = locate(l.segs, from-1).pos(from - 1)
	}
	if from >= l.end {
		return nil, before, from
	}
	s := locate(l.segs, from)
	now := l.store.cfg.Now()
	for ; from < s.end(); from++ {
		e := s.at(from)
		if e.key == keyGap || s.pos(from).After(to) {
			break
		}
		r := Record{Pos: s.pos(from), Timestamp: e.timestamp}
		if e.key != keyNull {
			r.Key = s.keyAt(e.key)
		}
		age := time.Duration(l.store.millis(now)-s.arrivedAt(from)) * time.Millisecond
		records = append(records, Copied{r, s.arena[s.frameStart(from):e.end], !s.unframed, s.shared, now.Add(-age)})
	}
	return records, before, from
}
