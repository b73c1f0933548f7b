package delivery

import (
	"math/rand/v2"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file is for clients whose protocol converts the cache's frames, see protocol.Wrapper.

// keepScratch is the capacity of the largest buffer that a flusher keeps between flushes.
const keepScratch = 256 << 10

// addMessages adds the frames in socketWriter.control, with which the flush begins. Subscriber.mu is
// held.
func (f *flusher) addMessages(s *Subscriber) {
	s.wrapper.Turn()
	for b := s.writer.control; len(b) > 0 && !f.full(); {
		n := wsframe.Len(b)
		f.add(piece{kind: pieceControl, buf: s.wrapper.Message(&f.scratch, b[:n]), raw: n})
		b = b[n:]
	}
}

// wrap lets the client's protocol convert the piece of a record or gap. It returns false if the
// subscription has ended instead. Subscriber.mu is held.
func (f *flusher) wrap(p *piece, gap bool) bool {
	sub, at := p.c.sub, protocol.PartitionPosition{Partition: p.c.partition, Position: p.pos}
	var d protocol.Wrapped
	if gap {
		d = sub.wrapper.Gap(&f.scratch, at, p.buf)
	} else {
		d = sub.wrapper.Record(&f.scratch, at, p.buf)
	}
	if d.End != "" {
		sub.resubscribe(d)
		return false
	}
	p.head, p.buf, p.tail = d.Head, d.Body, d.Tail
	return true
}

// addReplayed adds the frames that a replay has read for a cursor one by one, for clients that need
// each converted or compressed. Subscriber.mu is held.
func (f *flusher) addReplayed(c *cursor, buffered []byte) {
	for len(buffered) > 0 && !f.over() {
		n := wsframe.Len(buffered)
		p := piece{kind: pieceReplay, buf: buffered[:n], raw: n, c: c, replay: c.replay, count: 1}
		partition, pos, gap := f.sh.svc.Encoder.Read(p.buf)
		p.pos = pos
		if m := c.replay.merge; m != nil {
			p.c = m.cursorOf(partition)
		}
		if form := c.sub.converter; form != nil && !gap && !form.Fits(p.buf) {
			tp := bridge.TopicPartition{Topic: c.replay.tp.Topic, Partition: p.c.partition}
			if made := form.Convert(tp, pos, p.buf); made != nil {
				p.buf = made
			}
		}
		if c.sub.wrapper != nil && !f.wrap(&p, gap) {
			return
		}
		if !gap && c.sub.deflates() {
			f.compressReplayed(&p)
		}
		f.add(p)
		buffered = buffered[n:]
	}
}

// Resume adds to a sub what an earlier subscription of this client shows about its position.
func (s *Subscriber) Resume(op *protocol.Op) {
	if s.wrapper != nil {
		s.mu.Lock()
		s.wrapper.Resume(op)
		s.mu.Unlock()
	}
}

// putNextFirst moves one partition to the front of at: the one that has the next record of a key,
// as far as that is known. at is in the order of cursors. If the key has records in several
// partitions, the first must be one of them. Otherwise a client that can follow only one partition
// would have to subscribe again for each. It returns the index of the cursor, which must also be
// the first to be read. th.mu is held.
func (sub *Subscription) putNextFirst(op *protocol.Op, cursors []*cursor, at protocol.Vector) (first int) {
	if sub.Subject.Kind != protocol.KeySubject || len(cursors) <= 1 {
		return 0
	}
	// The partition for which the client had to subscribe again comes before others that have new
	// records, or it would wait until they have none.
	first = slices.IndexFunc(cursors, func(c *cursor) bool { return c.partition == op.NextPartition-1 })
	if first < 0 {
		first = sub.nextOf(cursors, op.Filter != nil)
	}
	at[0], at[first] = at[first], at[0]
	return first
}

// nextOf returns the index of the cursor that probably has the next record of a key.
func (sub *Subscription) nextOf(cursors []*cursor, filtered bool) int {
	likely, newest := 0, int64(-1)
	var perhaps []int // only reading will show which of them has a record
	for i, c := range cursors {
		next := c.more && len(c.log.ReadKey(c.index, sub.Subject.Key, 1, nil).Items) > 0
		if next && !filtered {
			return i
		}
		if next || !c.live && !c.more {
			perhaps = append(perhaps, i)
		}
		if items := c.log.NewestKey(sub.Subject.Key, 1); len(items) > 0 && items[0].Timestamp > newest {
			likely, newest = i, items[0].Timestamp
		}
	}
	if len(perhaps) > 0 {
		return perhaps[rand.IntN(len(perhaps))]
	}
	return likely
}

// awaitsState reports whether a subscription lacks a part of its state. It must not be renewed then: an
// app would take that for the end of its state. Subscriber.mu is held.
func (sub *Subscription) awaitsState() bool { return sub.state && sub.waiting > 0 }

// Recall is called before a client is sent to another node. It ends the subscriptions whose
// position the client could not express there, so that the client subscribes again, and reports
// whether there are any. The answer to the new sub has a position that every node understands. No
// records follow it on this node, because they would change the position.
func (s *Subscriber) Recall() bool {
	s.mu.Lock()
	defer s.Enqueue()
	defer s.mu.Unlock()
	asked := s.phase == phaseDraining
	for sub := range s.subs.all {
		r, ok := sub.wrapper.(protocol.DrainObserver)
		if !ok {
			break
		}
		if sub.awaitsState() {
			continue
		}
		if d := r.Recall(); d.End != "" {
			asked = true
			s.phase.advance(phaseDraining)
			sub.resubscribe(d)
		}
	}
	return asked
}
