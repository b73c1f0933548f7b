package ledger

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A twin is the simplest implementation of a ledger: it keeps every offset that ever got a
// position, in order, and answers by searching this history.
type twin struct {
	started    bool
	topic      port.TopicID
	term       port.Term
	partitions int32
	epoch      port.Epoch   // the current one
	oldest     port.Epoch   // the first one that the ledger still has
	opened     []port.Epoch // since that one
	first      port.Offset  // of the current epoch
	next       port.Offset
	history    []event
	mids       []twinMid // oldest first
	dropped    []port.Offset
	leaders    map[port.Offset]port.LeaderEpoch // of the records that were read without a break
	leader     port.LeaderEpoch                 // of the last record that was read
}

type twinMid struct {
	id  string
	off port.Offset
}

// An event is an offset that got a position. If open is set, it is instead the start of an epoch at
// off, after the previous epoch had ended at end.
type event struct {
	open bool
	pos  port.Position
	off  port.Offset
	end  port.Offset
	rec  bool // a record that clients see
}

func (w *twin) start(term port.Term, op StartOp) bool {
	if w.started {
		return false
	}
	w.started, w.topic, w.partitions, w.term = true, op.Topic, op.Partitions, term
	w.epoch, w.oldest, w.first, w.next = 1, 1, op.First, op.First
	w.opened, w.leaders, w.leader = []port.Epoch{1}, make(map[port.Offset]port.LeaderEpoch), port.NoLeaderEpoch
	w.history = []event{{open: true, pos: port.Position{Epoch: 1}, off: op.First, end: op.First}}
	if op.Number > 0 {
		w.open(term, op.Number, op.First)
	}
	return true
}

// reborn is the twin of a ledger that adopts commit metadata with so many epochs.
func (w *twin) reborn(epochs int, partitions int32) {
	w.term, w.partitions, w.mids, w.dropped = 0, partitions, nil, nil
	w.keep(epochs)
}

// keep merges or forgets epochs until n are left.
func (w *twin) keep(n int) {
	for len(w.opened) > n {
		if !w.merge() {
			w.opened = w.opened[1:]
		}
	}
	w.oldest = w.opened[0]
}

// merge rewrites the history as if two old epochs had been one. It returns false if the rules allow that for none.
func (w *twin) merge() bool {
	openingOf := func(e port.Epoch) int {
		return slices.IndexFunc(w.history, func(h event) bool { return h.open && h.pos.Epoch == e })
	}
	old := w.opened[:len(w.opened)-max(1, len(w.opened)/4)]
	for i := 1; i+1 < len(old); i++ {
		first, second, number := openingOf(old[i]), openingOf(old[i+1]), old[i-1]+1
		if w.history[first].off != w.history[first].end || w.history[second].off != w.history[second].end || i == 1 && old[1] != number {
			continue
		}
		w.history = slices.Delete(w.history, second, second+1)
		for j := first; j == first || !w.history[j].open; j++ {
			w.history[j].pos = port.Position{Epoch: number, Seqno: port.Seqno(j - first)}
		}
		w.opened = slices.Replace(w.opened, i, i+2, number)
		return true
	}
	return false
}

// extend gives n more offsets positions in the current epoch.
func (w *twin) extend(n int) {
	for range n {
		w.history = append(w.history, event{pos: port.Position{Epoch: w.epoch, Seqno: port.Seqno(w.next - w.first + 1)}, off: w.next, rec: true})
		w.leaders[w.next] = w.leader
		w.next++
	}
}

// leaderList returns the leader epochs that the ledger should have.
func (w *twin) leaderList() (l LeaderList) {
	for _, o := range slices.Sorted(maps.Keys(w.leaders)) {
		if e := w.leaders[o]; e >= 0 && e != l.Last() {
			l = append(l, LeaderStart{e, o})
		}
	}
	return l
}

func (w *twin) open(term port.Term, number port.Epoch, first port.Offset) {
	if w.epoch++; w.term == 0 {
		w.epoch += adoptedLeap - 1
	}
	w.epoch = max(w.epoch, number)
	w.history = append(w.history, event{open: true, pos: port.Position{Epoch: w.epoch}, off: first, end: w.next})
	w.term, w.first, w.next = term, first, first
	w.opened = append(w.opened, w.epoch)
	w.keep(MaxEpochs)
}

func (w *twin) batch(term port.Term, op BatchOp) (records []port.Record, positions []port.Position, repeats int, ok bool) {
	if !w.started || op.From > w.next {
		return nil, nil, 0, false
	}
	if op.Next <= w.next {
		return nil, nil, 0, true
	}
	if term != w.term {
		w.open(term, op.Number, w.next)
	}
	if op.Leader >= 0 {
		w.leader = op.Leader
	}
	for o := w.next; o < op.Next; o++ {
		w.leaders[o] = w.leader
	}
	if l := w.leaderList(); len(l) > maxLeaders {
		maps.DeleteFunc(w.leaders, func(o port.Offset, _ port.LeaderEpoch) bool { return o < l[len(l)-maxLeaders].First })
	}
	byOffset := make(map[port.Offset]port.Record)
	for _, r := range op.Records {
		byOffset[r.Offset] = r
	}
	for o := w.next; o < op.Next; o++ {
		pos := port.Position{Epoch: w.epoch, Seqno: port.Seqno(o - w.first + 1)}
		r, isRecord := byOffset[o]
		if isRecord {
			if id, has := twinID(r); has {
				if slices.ContainsFunc(w.mids, func(m twinMid) bool { return m.id == id }) {
					isRecord = false
					repeats++
					w.dropped = append(w.dropped, o)
				} else {
					w.mids = append(w.mids, twinMid{id, o})
				}
			}
			w.mids = lastOf(w.mids, MidWindowSize)
			w.dropped = lastOf(w.dropped, maxDropped)
		}
		if isRecord {
			records, positions = append(records, r), append(positions, pos)
		}
		w.history = append(w.history, event{pos: pos, off: o, rec: isRecord})
	}
	w.next = op.Next
	return records, positions, repeats, true
}

func (w *twin) restoreMids(next port.Offset, mids []twinMid, dropped []port.Offset) bool {
	if !w.started || w.term != 0 || w.next != next {
		return false
	}
	w.mids, w.dropped = mids, slices.Clone(dropped)
	for i, e := range w.history {
		if !e.open && slices.Contains(dropped, e.off) {
			w.history[i].rec = false
		}
	}
	return true
}

func lastOf[T any](s []T, n int) []T { return s[max(0, len(s)-n):] }

func twinID(r port.Record) (string, bool) {
	var user, mid string
	for _, h := range r.Headers {
		switch h.Key {
		case port.HeaderMid:
			mid = string(h.Value)
		case port.HeaderUser:
			user = string(h.Value)
		}
	}
	return fmt.Sprintf("%q %q", user, mid), mid != ""
}

func (w *twin) reset(term port.Term, op ResetOp) bool {
	if !w.started || w.next != op.Expect {
		return false
	}
	another := op.Topic != w.topic && w.topic != port.TopicID{} && op.Topic != port.TopicID{}
	maps.DeleteFunc(w.leaders, func(o port.Offset, _ port.LeaderEpoch) bool { return another || op.First > w.next || o >= op.First })
	w.leader = port.NoLeaderEpoch
	if l := w.leaderList(); len(l) > 0 {
		w.leader = l.Last()
	}
	w.open(term, op.Number, op.First)
	w.topic = op.Topic
	w.dropped = slices.DeleteFunc(slices.Clone(w.dropped), func(o port.Offset) bool { return another || o >= op.First })
	w.mids = slices.DeleteFunc(slices.Clone(w.mids), func(m twinMid) bool { return another || m.off >= op.First })
	return true
}

// head returns the position of the end of the log, as readers get it. If the last epoch was
// adopted, has no records, and the epoch before it ends at the same offset, this is the end of that
// one.
func (w *twin) head() port.Position {
	last := len(w.history) - 1
	for e := w.history[last]; w.term == 0 && e.open && last > 0 && e.off == e.end && e.pos.Epoch > w.oldest; e = w.history[last] {
		last--
	}
	return w.history[last].pos
}

// alive returns the record that each offset belongs to now: its newest event, unless a later epoch
// replaced it.
func (w *twin) alive() map[port.Offset]event {
	m := make(map[port.Offset]event)
	for _, e := range w.history {
		if !e.open {
			m[e.off] = e
			continue
		}
		for o := range m {
			if o >= e.off {
				delete(m, o)
			}
		}
	}
	return m
}

// resolve searches the history for a reader with position p.
func (w *twin) resolve(p port.Position) (o Onward, ok bool) {
	history := w.history
	at := slices.IndexFunc(history, func(e event) bool { return e.pos == p })
	if p.Epoch < w.oldest {
		if p.Epoch == 0 && p.Seqno != 0 {
			return Onward{}, false
		}
		o.Evicted = w.oldest > 1
		at = slices.IndexFunc(history, func(e event) bool { return e.pos == port.Position{Epoch: w.oldest} })
	}
	if at < 0 {
		return Onward{}, false
	}
	missed := make(map[port.Offset]port.Position) // assigned after p and still in Kafka
	var lost []port.Position
	next := history[at].off
	if !history[at].open {
		next++
	}
	for _, e := range history[at+1:] {
		if !e.open {
			missed[e.off] = e.pos
			next = e.off + 1
			continue
		}
		for off, pos := range missed {
			if off >= e.off {
				lost = append(lost, pos)
				delete(missed, off)
			}
		}
		if e.off > e.end && len(missed) == 0 {
			o.Evicted = true
		}
		next = e.off
	}
	o.Next = next
	for off := range missed {
		o.Next = min(o.Next, off)
	}
	if len(lost) > 0 {
		o.Truncated = true
		o.LostFrom = slices.MinFunc(lost, port.Position.Compare)
		o.LostTo = slices.MaxFunc(lost, port.Position.Compare)
	}
	return o, true
}
