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
	records, spans, before, next := l.locateCopies(from, to)
	var u unpacker
	for k, at := range spans {
		if at.page != u.page {
			u = unpacker{} // The buffer is not reused, because earlier records refer to it.
		}
		records[k].Content = u.bytes(at)
	}
	return records, before, next
}

// locateCopies is the part of Copy that needs the lock. Each record has a span instead of its content.
func (l *Log) locateCopies(from Index, to Position) (records []Copied, spans []span, before Position, next Index) {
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
		return nil, nil, before, from
	}
	s := locate(l.segs, from)
	now := l.store.cfg.Now()
	for ; from < s.end(); from++ {
		if s.at(from).key == keyGap || s.pos(from).After(to) {
			break
		}
		age := time.Duration(l.store.millis(now)-s.arrivedAt(from)) * time.Millisecond
		records = append(records, Copied{Record: s.record(from), Framed: !s.unframed, Shared: s.shared, Arrived: now.Add(-age)})
		spans = append(spans, s.span(from))
	}
	return records, spans, before, from
}
