package verify

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// If a cluster's disks come back in an older state, it does not know the positions that it assigned
// later, and assigns other positions to the same records. This is allowed if three things hold: the
// cluster answers clients with such a position with `unknown_epoch`, leaves out no record, and
// assigns no position twice. To check that, the records of a partition are ordered by their offsets
// in Kafka.

// byOffset returns a copy of the history in which each position is replaced by one that is made
// from the record's offset. Then the rest of the judge can work as if there had been only one
// epoch. Two records at one position are still found, and so is a position that does not fit the
// rest of its epoch.
//
// A topic that was deleted and created again uses the same offsets for other records. So each life
// of a topic gets an epoch of its own.
func (t *truth) byOffset(h History) History {
	epochs := t.findEpochs(&h)
	for _, l := range t.lines {
		for life := range l.life(nil) + 1 {
			l.base[life+1] = -1
		}
	}
	name := func(p Partition, pos *Pos) {
		if pos.Epoch != 0 {
			o := epochs.origin(p, pos.Epoch)
			*pos = Pos{o.life + 1, uint64(max(0, o.offset+int64(pos.Seqno)+1))}
		}
	}
	h.Subscribers = slices.Clone(h.Subscribers)
	for i := range h.Subscribers {
		s := &h.Subscribers[i]
		topic := topicOf(s.Subject)
		s.Events = slices.Clone(s.Events)
		for j := range s.Events {
			e := &s.Events[j]
			name(Partition{topic, e.Partition}, &e.Pos)
			name(Partition{topic, e.Partition}, &e.Prev)
			if e.Detail == nil {
				continue
			}
			d := *e.Detail
			d.At, d.Lost = slices.Clone(d.At), slices.Clone(d.Lost)
			for k := range d.At {
				name(Partition{topic, d.At[k].Partition}, &d.At[k].Pos)
			}
			for k := range d.Lost {
				name(Partition{topic, d.Lost[k].Partition}, &d.Lost[k].From)
				name(Partition{topic, d.Lost[k].Partition}, &d.Lost[k].To)
			}
			e.Detail = &d
		}
	}
	h.Publishes = slices.Clone(h.Publishes)
	for i := range h.Publishes {
		p := &h.Publishes[i]
		p.Attempts = slices.Clone(p.Attempts)
		for j := range p.Attempts {
			name(Partition{p.Topic, p.Attempts[j].Partition}, &p.Attempts[j].Pos)
		}
	}
	return h
}

// origin is the place in Kafka of sequence number 0 of an epoch.
type origin struct {
	life   uint64 // how often the topic had been created again
	offset int64
}

// reach is what supports an origin: how many records of the epoch lead to it, and the highest
// offset among them.
type reach struct {
	records int
	end     int64
}

// epochs has the possible origins of each epoch in the history.
type epochs map[Partition]map[uint64]map[origin]reach

// findEpochs finds the possible origins of all epochs. It also uses what the producers know,
// because Kafka may no longer have any record of an epoch.
func (t *truth) findEpochs(h *History) epochs {
	out := epochs{}
	say := func(p Partition, epoch uint64, o origin, r reach) {
		if out[p] == nil {
			out[p] = map[uint64]map[origin]reach{}
		}
		if out[p][epoch] == nil {
			out[p][epoch] = map[origin]reach{}
		}
		old := out[p][epoch][o]
		out[p][epoch][o] = reach{old.records + r.records, max(old.end, r.end)}
	}
	named := func(p Partition, id string, pos Pos) {
		l := t.lines[p]
		if l == nil {
			return
		}
		firsts := slices.DeleteFunc(slices.Clone(l.byID[id]), func(e *entry) bool { return e.second })
		// With several records of one message, it is unknown which one is meant.
		if len(firsts) != 1 {
			return
		}
		e := firsts[0]
		say(p, pos.Epoch, origin{l.life(e.by), e.offset - int64(pos.Seqno)}, reach{1, e.offset})
	}
	for i := range h.Subscribers {
		s := &h.Subscribers[i]
		for j := range s.Events {
			e := &s.Events[j]
			if e.Kind == Msg {
				named(Partition{topicOf(s.Subject), e.Partition}, e.ID, e.Pos)
			}
			if e.Detail == nil {
				continue
			}
			for _, at := range e.At {
				p := Partition{topicOf(s.Subject), at.Partition}
				if l := t.lines[p]; l != nil && e.opensAfterDeletion(at) {
					if life, first := l.logStart(e.Time); first > 0 {
						say(p, at.Epoch, origin{life, first - 1}, reach{0, first - 1})
					}
				}
			}
		}
	}
	for _, p := range h.Publishes {
		for _, a := range p.Attempts {
			if a.Outcome == Acked && a.Pos != (Pos{}) {
				named(Partition{p.Topic, a.Partition}, p.ID, a.Pos)
			}
		}
	}
	return out
}

// life returns in which life of the topic the records of a removal were. With nil it returns the
// current life.
func (l *line) life(by *Removal) (n uint64) {
	for i := range l.removals {
		if &l.removals[i] == by {
			break
		}
		if l.removals[i].Kind == Recreated {
			n++
		}
	}
	return n
}

// origin returns the origin that most records of an epoch support. An epoch without records, known
// only from vectors, starts after the last record of the epochs before it. It also starts no
// earlier than Kafka's log did when a loss in that epoch was reported. And it starts no later
// than the next epoch: a cluster that forgot the epochs before may read their records again.
func (es epochs) origin(p Partition, epoch uint64) origin {
	if o, r := mostSay(es[p][epoch]); r.records > 0 {
		return o
	}
	after := origin{offset: -1}
	for e, known := range es[p] {
		if e <= epoch && len(known) > 0 {
			o, r := mostSay(known)
			if o.life > after.life || o.life == after.life && r.end > after.offset {
				after = origin{o.life, r.end}
			}
		}
	}
	for _, e := range slices.Sorted(maps.Keys(es[p])) {
		if e > epoch {
			if next, _ := mostSay(es[p][e]); next.life == after.life {
				after.offset = min(after.offset, next.offset)
			}
			break
		}
	}
	return after
}

func mostSay(of map[origin]reach) (most origin, says reach) {
	says.records = -1
	for o, r := range of {
		first := cmp.Or(cmp.Compare(o.life, most.life), cmp.Compare(o.offset, most.offset)) < 0
		if r.records > says.records || r.records == says.records && first {
			most, says = o, r
		}
	}
	return most, says
}

// forgot reports whether the cluster had lost positions before a time.
func (h *History) forgot(by time.Duration) bool {
	return slices.ContainsFunc(h.Forgot, func(at time.Duration) bool { return at <= by })
}

// setBack moves a subscriber, whose position the cluster no longer knows, back to where it
// continues. It may get the records after that place a second time.
func (w *stream) setBack(d *Detail) {
	for _, at := range d.At {
		c := w.cursors[at.Partition]
		if c == nil || !c.pos.After(at.Pos) {
			continue
		}
		c.pos = at.Pos
		for c.next = 0; c.next < len(c.mine) && !c.mine[c.next].pos.After(at.Pos); c.next++ {
		}
		for _, m := range c.mine[c.next:] {
			delete(w.given, m)
		}
	}
}
