package cache

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"time"
)

// An append has two phases. The first holds only Log.mu. It encodes frames into the unused part of
// the last segment, or into new segments, and links the entries; readers cannot see them yet. The
// second also holds Log.rw for writing. It publishes the longer slices and moves the heads of the
// keys' chains. So readers wait only for the second phase, which takes a few nanoseconds a record.

// builder is the work space of the first phase.
type builder struct {
	tail     segment    // private copy of the last published segment
	work     []*segment // &tail if there was one, then new segments
	pending  keyIndex   // newest unpublished entry of each key
	null     uint64     // like Log.nullLast, for unpublished entries
	newKeys  int        // how many of these keys are missing from the log's index
	unframed bool       // new segments hold content, not frames: see segment.unframed
	start    Index      // index of the first entry of the batch
	next     Index      // index of the next entry
	hints    hints

	// These two are of the last batch that had records.
	frame       frameFunc
	maxUnframed int
}

// hints are the sizes that a new segment starts with: those of the last one. So a busy log fills
// its segments without copying them, and a quiet log uses little memory.
type hints struct{ arena, keys, entries int }

const (
	minArena = 512
	// pendingKeep is how many slots of builder.pending a log keeps between batches.
	pendingKeep = 256
	// maxVarint is the most that the length of a key takes.
	maxVarint = binary.MaxVarintLen32
)

func (b *builder) bytes() int64 { return b.pending.bytes() + int64(cap(b.work))*8 }

func (b *builder) last() *segment {
	if len(b.work) == 0 {
		return nil
	}
	return b.work[len(b.work)-1]
}

// begin prepares the builder from the published state. The caller holds mu.
func (l *Log) begin() *builder {
	b := &l.build
	b.work = b.work[:0]
	b.start, b.next = l.end, l.end
	b.null, b.newKeys, b.unframed = 0, 0, false
	b.pending.clear(pendingKeep) // it has entries only if Encode panicked
	if n := len(l.segs); n > 0 {
		b.tail = *l.segs[n-1]
		b.work = append(b.work, &b.tail)
	}
	return b
}

// close seals an open segment, and notes its sizes for the next one.
func (b *builder) close(s *segment) {
	b.hints = hints{len(s.arena), len(s.keys), len(s.entries)}
	s.seal()
}

// roll closes the last segment and starts a new one.
func (b *builder) roll(arrived int64) *segment {
	if s := b.last(); s != nil && s.phase == segmentOpen {
		b.close(s)
	}
	s := &segment{unframed: b.unframed, base: b.next, first: arrived, newest: arrived}
	b.work = append(b.work, s)
	return s
}

// segmentFor returns the last segment, or a new one if the last is full or too old. It also starts one if the last
// has content and the log has got a reader, so that live records have frames that all readers share.
func (l *Log) segmentFor(arrived int64) *segment {
	s, b := l.build.last(), &l.build
	limit := l.store.cfg.SegmentBytes
	switch {
	case s == nil, s.phase != segmentOpen,
		arrived-s.first > l.store.rollAfter, arrived < s.newest,
		len(s.arena) >= limit, len(s.keys) >= limit, len(s.entries) >= limit/int(entrySize),
		s.unframed && !b.unframed:
		return b.roll(arrived)
	}
	return s
}

// Append adds a batch. Only one goroutine at a time may append to a log. It calls the batch's
// Encode or Keep for each record in order, and readers continue meanwhile. The log keeps no
// reference to the batch except Frame. Positions must rise from record to record and be after Head:
// Append panics if they do not, before it changes anything.
//
// When it returns, the batch is readable and the store is within its budget.
func (l *Log) Append(batch Batch) {
	if first, fresh, ok := l.append(batch); ok {
		l.changed(first, fresh)
	}
}

// AppendGap adds a gap. Readers that reach it learn that records are lost, and continue from its
// position, which becomes Head. The position must not be before the current Head.
func (l *Log) AppendGap(g Gap) {
	if first, fresh, ok := l.appendGap(g); ok {
		l.changed(first, fresh)
	}
}

// changed notifies the listener and restores the budget after entries from index first on were
// added.
func (l *Log) changed(first Index, fresh bool) {
	l.store.notify(l)
	if fresh {
		l.store.enqueue(l)
	}
	l.store.evictFor(l, first)
}

func (l *Log) checkOrder(records []Record) {
	last := l.head
	for i := range records {
		if !records[i].Pos.After(last) {
			panic(fmt.Sprintf("cache: record at %v is not after %v in %s/%d", records[i].Pos, last, l.topic, l.partition))
		}
		last = records[i].Pos
	}
}

// arrivalJitter is by how many milliseconds a batch's time may be raised to that of the batch before it. Times never
// fall within a segment, so each small difference between clocks would otherwise start a new one.
const arrivalJitter = 1000

// arrival converts a batch's time into the store's milliseconds, and reports whether its TTL is over. The time may
// come from another machine's clock.
func (l *Log) arrival(t time.Time) (at int64, expired bool) {
	now := l.store.cfg.Now()
	var age int64
	if !t.IsZero() {
		age = max(0, now.Sub(t)).Milliseconds()
	}
	if at = l.store.millis(now) - age; at > l.arrived || at < l.arrived-arrivalJitter {
		l.arrived = at
	}
	return l.arrived, age >= l.store.ttl
}

// append returns the index of the first new entry, and whether the log was empty before and has
// entries now. ok is false if the log was dropped: then nothing was added.
func (l *Log) append(batch Batch) (first Index, fresh, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dropped {
		return 0, false, false
	}
	l.checkOrder(batch.Records)
	head := batch.Head
	if n := len(batch.Records); n > 0 && batch.Records[n-1].Pos.After(head) {
		head = batch.Records[n-1].Pos
	}
	b := l.begin()
	if len(batch.Records) > 0 {
		arrived, expired := l.arrival(batch.Arrived)
		if expired {
			l.skipExpired(len(batch.Records), batch.Records[len(batch.Records)-1].Pos)
			b = l.begin()
			return b.start, l.publish(head, nil), true
		}
		l.boundEntries(len(batch.Records))
		b.unframed = batch.Keep != nil && !l.recentlyRead.Load()
		b.frame, b.maxUnframed = batch.Frame, cmp.Or(batch.MaxUnframed, defaultMaxUnframed)
		b.pending = b.pending.grown(len(batch.Records))
		for i := range batch.Records {
			l.add(&batch, i, arrived)
		}
	}
	return b.start, l.publish(head, nil), true
}

// boundEntries keeps the distance between any two entries within the 32 bits of a chain link.
func (l *Log) boundEntries(n int) {
	for len(l.segs) > 0 && uint64(l.end-l.start)+uint64(n) > math.MaxUint32 {
		l.store.evicted.Add(l.dropSegment())
		l.begin()
	}
}

// add encodes one record and links it after those that the builder has.
func (l *Log) add(batch *Batch, i int, arrived int64) {
	b, r := &l.build, &batch.Records[i]
	hash := l.hash(r.Key)
	prev, prevPos, hasPrev, known := l.previous(r.Key, hash)
	s := l.shared(batch, i, arrived)
	if s == nil {
		s = l.segmentFor(arrived)
		s = l.addContent(batch, i, s, prevPos, hasPrev, arrived)
	}

	e := entry{
		epoch: r.Pos.Epoch, seqno: r.Pos.Seqno, timestamp: r.Timestamp,
		end: uint32(len(s.arena)), arrived: uint32(arrived - s.first), hash: hash,
	}
	if hasPrev {
		e.prev = uint32(b.next - prev)
	}
	e.key = l.storeKey(s, r.Key, prev, hasPrev)
	b.push(s, e, arrived)

	at := b.next - 1
	switch {
	case r.Key == nil:
		b.null = uint64(at) + 1
	case known:
		b.pending.move(hash, prev, at)
	default:
		b.pending.insert(hash, at)
		if !hasPrev {
			b.newKeys++
		}
	}
}

// addContent writes the frame or kept content of record i into the arena of s, the last segment, or
// of a new segment if s is full. It returns the segment it used.
func (l *Log) addContent(batch *Batch, i int, s *segment, prevPos Position, hasPrev bool, arrived int64) *segment {
	b, limit := &l.build, l.store.cfg.SegmentBytes
	if cap(s.arena) == 0 {
		s.arena = withRoom(s.arena, min(limit, max(minArena, b.hints.arena)), limit)
	}
	frame := batch.content(s, i, prevPos, hasPrev)
	if len(s.arena)+len(frame) > limit && len(s.arena) > 0 {
		unframed := s.unframed
		s = b.roll(arrived)
		s.arena = withRoom(s.arena, max(len(frame), min(limit, b.hints.arena)), limit)
		if s.unframed != unframed {
			frame = batch.content(s, i, prevPos, hasPrev)
		}
	}
	if inPlace := cap(s.arena)-len(s.arena) >= len(frame) && len(frame) > 0 &&
		&frame[0] == &s.arena[:len(s.arena)+1][len(s.arena)]; inPlace {
		s.arena = s.arena[:len(s.arena)+len(frame)]
	} else {
		s.arena = append(withRoom(s.arena, len(frame), limit), frame...)
	}
	if len(s.arena) > maxArena {
		panic(fmt.Sprintf("cache: frame of %d bytes in %s/%d", len(frame), l.topic, l.partition))
	}
	return s
}

// push adds a finished entry to the segment.
func (b *builder) push(s *segment, e entry, arrived int64) {
	if cap(s.entries) == 0 {
		s.entries = withRoom(s.entries, max(4, b.hints.entries), 0)
	}
	s.entries = append(withRoom(s.entries, 1, math.MaxInt), e)
	s.newest = arrived
	b.next++
}

// previous finds the latest entry with the same key. known is true if that entry is still
// unpublished.
func (l *Log) previous(key []byte, hash uint32) (i Index, pos Position, ok, known bool) {
	b := &l.build
	if key == nil {
		if b.null != 0 {
			i = Index(b.null - 1)
			return i, locate(b.work, i).pos(i), true, true
		}
	} else if i, ok = b.pending.find(b.work, key, hash); ok {
		return i, locate(b.work, i).pos(i), true, true
	}
	if i, ok = l.newest(key, hash); ok {
		pos = locate(l.segs, i).pos(i)
	}
	return i, pos, ok, false
}

// storeKey returns where the segment stores the key. If the previous entry of the key is in the
// same segment, both share the bytes; if not, the key is appended.
func (l *Log) storeKey(s *segment, key []byte, prev Index, hasPrev bool) uint32 {
	if key == nil {
		return keyNull
	}
	if hasPrev && prev >= s.base {
		return s.at(prev).key
	}
	need := len(key) + maxVarint
	if cap(s.keys) == 0 {
		s.keys = withRoom(s.keys, max(need, l.build.hints.keys), l.store.cfg.SegmentBytes)
	}
	s.keys = withRoom(s.keys, need, math.MaxInt)
	at := uint32(len(s.keys))
	s.keys = binary.AppendUvarint(s.keys, uint64(len(key)))
	s.keys = append(s.keys, key...)
	return at
}

func (l *Log) appendGap(g Gap) (first Index, fresh, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dropped {
		return 0, false, false
	}
	if l.head.After(g.At) {
		panic(fmt.Sprintf("cache: gap at %v before head %v of %s/%d", g.At, l.head, l.topic, l.partition))
	}
	g.Reason = strings.Clone(g.Reason)
	b := l.begin()
	arrived, _ := l.arrival(time.Time{})
	l.boundEntries(1)
	if last := b.last(); last != nil {
		b.unframed = last.unframed // A gap has no frame, so it fits into either kind of segment.
	}
	s := l.segmentFor(arrived)
	b.push(s, entry{
		epoch: g.At.Epoch, seqno: g.At.Seqno, end: uint32(len(s.arena)),
		arrived: uint32(arrived - s.first), key: keyGap,
	}, arrived)
	return b.start, l.publish(g.At, &g), true
}

// publish makes the builder's entries visible to readers. It reports whether the log was empty
// before and has entries now.
func (l *Log) publish(head Position, gap *Gap) (fresh bool) {
	b := &l.build
	index := l.index.grown(b.newKeys)
	work := b.work
	wasEmpty := len(l.segs) == 0

	if len(work) > 0 && work[0] == &b.tail {
		l.segBytes += b.tail.bytes() - l.segs[len(l.segs)-1].bytes()
		work = work[1:]
	}
	for _, s := range work {
		l.segBytes += s.bytes()
	}

	if len(work) > 0 {
		l.recentlyRead.Store(false)
	}

	l.rw.Lock()
	l.index = index
	if gap == nil && b.start < b.next {
		l.frame, l.maxUnframed = b.frame, b.maxUnframed
	}
	if !wasEmpty {
		*l.segs[len(l.segs)-1] = b.tail
	}
	l.segs = append(l.segs, work...)
	l.end = b.next
	if head.After(l.head) {
		l.head = head
	}
	if gap != nil {
		l.gaps = append(l.gaps, gapEntry{b.start, gap})
	} else if b.start < b.next {
		l.link(b.start, b.next)
	}
	l.rw.Unlock()

	l.store.records.Add(int64(b.next - b.start))
	if gap != nil {
		l.store.records.Add(-1)
	}
	clear(b.work)
	b.work = b.work[:0]
	b.tail = segment{}
	b.pending.clear(pendingKeep)
	l.account()
	return wasEmpty && len(l.segs) > 0
}

// link moves the heads of the keys' chains to the records [from, to).
func (l *Log) link(from, to Index) {
	s := locate(l.segs, from)
	for i := from; i < to; i++ {
		if i == s.end() {
			s = locate(l.segs, i)
		}
		e := s.at(i)
		prev := i - Index(e.prev)
		if e.prev != 0 {
			locate(l.segs, prev).at(prev).next = e.prev
		}
		switch {
		case e.key == keyNull:
			l.nullLast = uint64(i) + 1
		case e.prev != 0:
			l.index.move(e.hash, prev, i)
		default:
			l.index.insert(e.hash, i)
		}
	}
}

// Reset removes all entries; the next record follows head. A reader that had not read everything
// gets Behind. If head is before the current Head, every reader gets it, because the positions of
// new records may be ones that readers have already passed.
func (l *Log) Reset(head Position) {
	l.mu.Lock()
	if l.dropped {
		l.mu.Unlock()
		return
	}
	l.reset(head, 0)
	l.mu.Unlock()
	l.store.notify(l)
}

// reset empties the log, and leaves out some indexes, so that readers at its end get Behind. The caller holds mu.
func (l *Log) reset(head Position, skipped Index) {
	gone := l.records()
	l.rw.Lock()
	l.segs, l.gaps, l.index, l.nullLast = nil, nil, keyIndex{}, 0
	if l.head.After(head) {
		l.end++
	}
	l.end += skipped
	l.start, l.segBytes = l.end, 0
	l.base, l.head = head, head
	l.rw.Unlock()
	l.arrived = 0
	l.store.records.Add(-gone)
	l.account()
}
