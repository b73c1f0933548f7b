package verify

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// learnPositions finds the position of every record. It uses the positions that nodes reported, and
// adds breaches to r where these contradict each other. For the other records it calculates the
// position.
func (t *truth) learnPositions(h *History, r *Report) {
	named := func(p Partition, id string, pos Pos, by string, at time.Duration) {
		l := t.lines[p]
		if l == nil {
			return
		}
		for _, e := range l.byID[id] {
			if e.seen == nil {
				e.seen = map[Pos]*witness{}
			}
			w := e.seen[pos]
			if w == nil {
				w = &witness{by: by, first: at}
				e.seen[pos] = w
			}
			w.times++
			w.first = min(w.first, at)
		}
	}
	vectors := map[Partition]map[uint64]start{}
	vector := func(topic string, v []Place, e *Event) {
		for _, at := range v {
			p := Partition{topic, at.Partition}
			if vectors[p] == nil {
				vectors[p] = map[uint64]start{}
			}
			s := vectors[p][at.Epoch]
			if fresh := e.Kind == Subbed && (e.Detail == nil || !e.Resumed); fresh && (!s.fresh || at.Seqno > s.seqno) {
				s.fresh, s.seqno, s.at = true, at.Seqno, h.Began.Add(e.Time).UnixMilli()
			}
			if l := t.lines[p]; l != nil && e.opensAfterDeletion(at) {
				if _, first := l.logStart(e.Time); s.first == 0 || first < s.first {
					s.first = first
				}
			}
			vectors[p][at.Epoch] = s
		}
	}
	for i := range h.Subscribers {
		s := &h.Subscribers[i]
		topic, node := topicOf(s.Subject), ""
		for j := range s.Events {
			switch e := &s.Events[j]; e.Kind {
			case Connect:
				node = e.Node
			case Msg:
				named(Partition{topic, e.Partition}, e.ID, e.Pos, node, e.Time)
			case Subbed, Gap:
				if e.Detail != nil {
					vector(topic, e.At, e)
				}
			}
		}
	}
	for _, p := range h.Publishes {
		for _, a := range p.Attempts {
			if a.Outcome == Acked && a.Pos != (Pos{}) {
				named(Partition{p.Topic, a.Partition}, p.ID, a.Pos, "an ack of "+a.Node, a.Answered)
			}
		}
	}
	for _, p := range sortedPartitions(t.lines) {
		l := t.lines[p]
		l.learnBases()
		l.assignPositions(r)
		l.guessBases(vectors[p])
		l.placeRest()
	}
}

// learnBases chooses, for each epoch, the base that fits most of the reported positions. It ignores
// messages that Kafka has more than once.
func (l *line) learnBases() {
	votes := map[uint64]map[int64]int{}
	for _, list := range l.byID {
		if len(list) != 1 {
			continue
		}
		for pos, w := range list[0].seen {
			v := votes[pos.Epoch]
			if v == nil {
				v = map[int64]int{}
				votes[pos.Epoch] = v
			}
			v[list[0].offset-int64(pos.Seqno)] += w.times
		}
	}
	for epoch, v := range votes {
		best, most := int64(0), 0
		for base, n := range v {
			if n > most || n == most && base < best {
				best, most = base, n
			}
		}
		l.base[epoch] = best
	}
}

// assignPositions sets the positions of the records that were delivered. It reports a record with
// two positions, and a position that does not fit the rest of its epoch.
func (l *line) assignPositions(r *Report) {
	holder := map[Pos]*entry{}
	for _, id := range sortedKeys(l.byID) {
		l.assignMessage(l.byID[id], holder, r)
	}
}

// assignMessage does the work of assignPositions for one message. list has all its records that are
// known to have been in Kafka.
func (l *line) assignMessage(list []*entry, holder map[Pos]*entry, r *Report) {
	id, seen := list[0].id, list[0].seen
	named := sortedPositions(seen)
	// If the message has several records, each reported position belongs to one of them. The record
	// with the last position is the one that stayed.
	stays, last := list[0], Pos{}
	for _, pos := range named {
		if e := l.at(id, l.offset(pos)); e != nil {
			stays, last = e, pos
		}
	}
	for _, pos := range named {
		w := seen[pos]
		_, known := l.base[pos.Epoch]
		e := l.at(id, l.offset(pos))
		switch {
		case e == nil && known:
			e = l.earlier(stays, pos, last)
		case e == nil:
			e = list[0]
			l.base[pos.Epoch] = e.offset - int64(pos.Seqno)
		}
		if e == nil {
			r.breach(1, Breach{Kind: Disagree, Partition: l.part.String(),
				Detail: fmt.Sprintf("%s reported %s at offset %d with position %v, but the rest of the epoch needs sequence number %d", or(w.by, "a node"), id, list[0].offset, pos, list[0].offset-l.base[pos.Epoch])})
			continue
		}
		// Two epochs share this offset, and the record of the earlier one may have been removed.
		if e.placed && e.pos != pos {
			if old := l.earlier(e, e.pos, pos); old != nil {
				old.pos, old.placed = e.pos, true
				holder[e.pos], e.placed = old, false
			}
		}
		if other := holder[pos]; other != nil && other != e {
			r.breach(1, Breach{Kind: Disagree, Partition: l.part.String(),
				Detail: fmt.Sprintf("two records have position %v: %s and %s", pos, other.id, id)})
			continue
		}
		holder[pos] = e
		if !e.placed {
			e.pos, e.placed = pos, true
			continue
		}
		before := e.seen[e.pos]
		r.breach(1, Breach{Kind: Disagree, Partition: l.part.String(),
			Detail: fmt.Sprintf("%s at offset %d has two positions: %v on %s and %v on %s", id, e.offset, e.pos, or(before.by, "a node"), pos, or(w.by, "a node"))})
		if w.times > before.times {
			e.pos = pos
		}
	}
}

// earlier adds an entry for a former record of a message, which had the position was. Kafka lost
// this record, in a truncation or with the former topic. The producer had no answer and sent the
// message again, and Kafka accepted it as new. The entry of the new record is stays, and its
// position is last, or zero if that is unknown.
//
// earlier returns nil if this cannot have happened. Then the message has two positions for one
// record, which is a breach. It can have happened only if:
//
//   - the message has no other former record: a message is not sent again after it is acknowledged;
//   - was is in an earlier epoch than last, and was reported before the removal ended. Or the
//     message was sent before the removal began: a record that was read may wait for a majority;
//   - the later record appeared after the removal began.
//
// The same can happen after Kafka deleted the record, if the cluster's disks also came back in an
// older state. And if no client got the later record, it was a repeat that the cluster dropped.
// Kafka has deleted the first record since, or lost both together.
func (l *line) earlier(stays *entry, was, last Pos) *entry {
	forgotten := slices.ContainsFunc(l.forgot, func(at time.Duration) bool {
		return at > stays.seen[was].first && (last == (Pos{}) || at < stays.seen[last].first)
	})
	if last != (Pos{}) && (comparePos(was, last) >= 0 || was.Epoch == last.Epoch && !forgotten) {
		return nil
	}
	for _, e := range l.byID[stays.id] {
		if e.earlier {
			return nil
		}
	}
	offset := l.offset(was)
	repeat := last == Pos{} && stays.mid != "" && offset < stays.offset
	for i := range l.removals {
		rm := &l.removals[i]
		sent, published := l.sent[stays.id]
		if !rm.covers(offset) || rm.over(stays.seen[was].first) && !(published && sent < rm.Began) {
			continue
		}
		replaced := (rm.Kind != Deleted || forgotten) && rm != stays.by &&
			(stays.acked < 0 || stays.acked >= rm.Began) && (last == Pos{} || stays.seen[last].first >= rm.Began)
		if !replaced && !(repeat && (rm.Kind == Deleted || rm == stays.by)) {
			continue
		}
		e := &entry{id: stays.id, subject: stays.subject, offset: offset, ts: stays.ts, gone: rm.Kind, by: rm, earlier: true,
			mid: stays.mid, user: stays.user, due: -1, acked: -1, seen: stays.seen}
		stays.second = stays.second || !replaced
		l.add(e)
		return e
	}
	return nil
}

func sortedPositions(m map[Pos]*witness) []Pos {
	var list []Pos
	for p := range m {
		list = append(list, p)
	}
	slices.SortFunc(list, comparePos)
	return list
}

func comparePos(a, b Pos) int {
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Seqno, b.Seqno))
}

// start has what vectors say about the beginning of an epoch. It uses the new subscription, not a
// resumed one, with the highest seqno in that epoch.
type start struct {
	fresh bool // there was a new subscription
	seqno uint64
	at    int64 // when that was, in unix milliseconds
	first int64 // first offset in Kafka when a loss in this epoch was reported; 0: none was
}

// opensAfterDeletion reports whether an event says that an epoch starts at the beginning of Kafka's
// log, because earlier records were deleted.
func (e *Event) opensAfterDeletion(at Place) bool {
	return (e.Kind == Gap || e.Kind == Subbed) && e.Detail != nil && e.Reason == "evicted" && at.Seqno == 0
}

// logStart returns the first offset of Kafka's log at a time, and the life of the topic, according
// to the known removals.
func (l *line) logStart(at time.Duration) (life uint64, first int64) {
	for i := range l.removals {
		switch rm := &l.removals[i]; {
		case rm.Began > at:
		case rm.Kind == Recreated:
			life, first = life+1, 0
		case rm.Kind == Deleted:
			first = max(first, rm.To)
		}
	}
	return life, first
}

// replaced reports whether Kafka may have used the offset of a position again, for another record.
func (l *line) replaced(pos Pos) bool {
	_, known := l.base[pos.Epoch]
	for _, rm := range l.removals {
		if rm.Kind != Deleted && (!known || rm.covers(l.offset(pos))) {
			return true
		}
	}
	return l.vague
}

// deleted reports whether Kafka may have deleted the record at a position.
func (l *line) deleted(pos Pos) bool {
	return slices.ContainsFunc(l.removals, func(rm Removal) bool { return rm.Kind == Deleted && rm.covers(l.offset(pos)) })
}

// guessBases sets the base of epochs that vectors mention but of which no record was delivered.
// Such an epoch starts after the last record of the epochs before it, unless Kafka has used that
// offset again. It also starts no earlier than Kafka's log did when a loss in that epoch was
// reported. A new subscription in the epoch starts after all records that Kafka had before it.
func (l *line) guessBases(epochs map[uint64]start) {
	for epoch, first := range epochs {
		if _, known := l.base[epoch]; known || epoch == 0 {
			continue
		}
		end := first.first - 1
		for _, list := range l.byID {
			for _, e := range list {
				if e.placed && e.pos.Epoch < epoch && l.stands(e) {
					end = max(end, e.offset)
				}
			}
		}
		base := end
		for _, list := range l.byID {
			for _, e := range list {
				if first.fresh && e.gone == "" && e.ts <= first.at {
					base = max(base, e.offset-int64(first.seqno))
				}
			}
		}
		l.base[epoch] = base
		if l.guessed == nil {
			l.guessed = map[uint64]bool{}
		}
		l.guessed[epoch] = true
	}
}

// stands reports whether the offset of an entry still belongs to it, so that Kafka has not used it
// again.
func (l *line) stands(e *entry) bool {
	return e.gone == "" || e.gone == Deleted && l.life(e.by) == l.life(nil)
}

// formerEnd returns the last known position of deleted topics with the same name. All records of
// the current topic have higher positions, whatever their offsets are.
func (l *line) formerEnd() (end Pos) {
	now := l.life(nil)
	for _, list := range l.byID {
		for _, e := range list {
			if e.placed && e.by != nil && e.pos.After(end) && l.life(e.by) < now {
				end = e.pos
			}
		}
	}
	return end
}

// placeRest calculates the positions of the records that no client got, and sorts all records by
// position. It leaves out records whose offsets Kafka has used again, if no client got them: the
// cluster may never have seen them.
func (l *line) placeRest() {
	var epochs []uint64
	for e := range l.base {
		epochs = append(epochs, e)
	}
	slices.Sort(epochs)
	former := l.formerEnd()
	for _, list := range l.byID {
		for _, e := range list {
			if !e.placed && l.stands(e) {
				e.pos, e.placed = Pos{former.Epoch, former.Seqno + uint64(e.offset) + 1}, true
				e.guessed = former.Epoch > 0 || len(epochs) > 0 && epochs[0] > 1
				// Choose the newest epoch that starts before this offset.
				for _, epoch := range epochs {
					if base := l.base[epoch]; base < e.offset && epoch > former.Epoch {
						e.pos = Pos{epoch, uint64(e.offset - base)}
						e.guessed = l.guessed[epoch]
					}
				}
			}
			if e.placed && !e.second {
				l.order = append(l.order, e)
			}
		}
	}
	slices.SortFunc(l.order, func(a, b *entry) int { return cmp.Or(comparePos(a.pos, b.pos), cmp.Compare(a.offset, b.offset)) })
	last := map[string]*entry{}
	for _, e := range l.order {
		e.prev = last[e.subject]
		last[e.subject] = e
	}
}
