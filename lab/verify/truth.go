package verify

import (
	"cmp"
	"slices"
	"time"
)

// truth has the records that were in Kafka at any time, with their positions. The events of
// subscribers are compared with it.
type truth struct {
	lines     map[Partition]*line
	fate      map[string]Write // by ID: results of records that producers wrote directly to Kafka
	published map[string]bool  // the IDs of publishes
}

// line has the records of a partition in their order.
type line struct {
	part     Partition
	byID     map[string][]*entry
	order    []*entry  // by position: subscribers must get these, or a gap
	removals []Removal // in the order of their start
	// base has the offset of sequence number 0 of each epoch, so that seqno = offset - base for all
	// its records. It is calculated from delivered records.
	base    map[uint64]int64
	guessed map[uint64]bool          // epochs whose base was calculated from vectors, which is less certain
	vague   bool                     // Kafka lost records for an unknown reason
	forgot  []time.Duration          // History.Forgot
	sent    map[string]time.Duration // by ID: when a publish was first sent
}

// entry is a record that was in Kafka at some time of the run.
type entry struct {
	id, subject string
	offset      int64
	ts          int64
	pos         Pos
	placed      bool        // pos is set
	guessed     bool        // pos is uncertain: little is known about its epoch
	gone        RemovalKind // how Kafka lost the record; empty: it still has it
	by          *Removal    // the removal that includes it; nil: none or unknown
	earlier     bool        // a former record of a message, see line.earlier
	// Kafka accepted this publish a second time: subscribers must not get it.
	second    bool
	damaged   bool          // its value was already wrong in Kafka
	due       time.Duration // when it was first known to be in Kafka; negative: unknown
	acked     time.Duration // when Kafka or a node last acknowledged it; negative: never
	mid, user string
	prev      *entry // the previous record of its subject
	seen      map[Pos]*witness
}

// witness is who first reported a position of a record, how often it was reported, and when for the
// first time.
type witness struct {
	by    string
	times int
	first time.Duration
}

// learn finds out which records there were, and their positions. If the cluster lost positions,
// learn replaces those in the history (see byOffset).
func learn(h *History, r *Report) *truth {
	t := &truth{lines: map[Partition]*line{}, fate: map[string]Write{}, published: map[string]bool{}}
	for _, rm := range h.Removed {
		l := t.line(rm.Partition)
		l.removals = append(l.removals, rm)
	}
	for _, l := range t.lines {
		slices.SortStableFunc(l.removals, func(a, b Removal) int { return cmp.Compare(a.Began, b.Began) })
		l.forgot = h.Forgot
	}
	for _, k := range h.Kafka {
		t.line(k.Partition).add(&entry{id: k.ID, subject: k.Subject, offset: k.Offset, ts: k.TS, mid: k.Mid, user: k.User, damaged: k.Damaged, due: -1, acked: -1})
	}
	r.Records = len(h.Kafka)
	t.learnWrites(h, r)
	t.learnPublishes(h)
	for _, l := range t.lines {
		for _, list := range l.byID {
			for _, e := range list {
				if e.gone != "" {
					r.Removed++
				}
			}
		}
		l.markSeconds(r)
	}
	if len(h.Forgot) > 0 {
		*h = t.byOffset(*h)
	}
	t.learnPositions(h, r)
	return t
}

func (t *truth) line(p Partition) *line {
	l := t.lines[p]
	if l == nil {
		l = &line{part: p, byID: map[string][]*entry{}, base: map[uint64]int64{}, sent: map[string]time.Duration{}}
		t.lines[p] = l
	}
	return l
}

func (l *line) add(e *entry) { l.byID[e.id] = append(l.byID[e.id], e) }

// at returns the entry with an id and offset.
func (l *line) at(id string, offset int64) *entry {
	for _, e := range l.byID[id] {
		if e.offset == offset {
			return e
		}
	}
	return nil
}

// removal returns the removal that includes a record, which was at an offset at a time; nil if
// there is none. It is the first removal of that offset that had not ended at that time, because
// earlier ones removed another record. Exception: a transaction may be known as committed only
// after its records were removed. If all removals had ended, the last one applies.
func (l *line) removal(offset int64, at time.Duration) (by *Removal) {
	for i := range l.removals {
		rm := &l.removals[i]
		switch {
		case !rm.covers(offset):
		case !rm.over(at):
			return rm
		default:
			by = rm
		}
	}
	return by
}

// learnWrites adds the results of the producers: when their records were in Kafka, and which ones
// are missing now.
func (t *truth) learnWrites(h *History, r *Report) {
	unexplained := 0
	for _, w := range h.Written {
		t.fate[w.ID] = w
		if w.Outcome == Aborted {
			r.Aborted++
		}
		if w.Outcome != Committed || w.Offset < 0 {
			continue
		}
		l := t.line(w.Partition)
		e := l.at(w.ID, w.Offset)
		if e == nil {
			e = &entry{id: w.ID, subject: w.Subject, offset: w.Offset, ts: h.Began.Add(w.At).UnixMilli(), by: l.removal(w.Offset, w.At)}
			if e.by != nil {
				e.gone = e.by.Kind
			} else {
				e.gone, l.vague = Truncated, true
				unexplained++
			}
			l.add(e)
		}
		e.due, e.acked = w.At, w.At
	}
	if unexplained > 0 {
		r.note("%d records that Kafka had acknowledged are not in Kafka, for an unknown reason", unexplained)
	}
}

// learnPublishes does the same for acknowledged publishes. If one is not in Kafka and was not
// removed, judgePublishes reports it.
func (t *truth) learnPublishes(h *History) {
	for _, p := range h.Publishes {
		t.published[p.ID] = true
		for _, a := range p.Attempts {
			if a.Outcome != Acked {
				continue
			}
			l := t.line(Partition{p.Topic, a.Partition})
			l.sent[p.ID] = p.Attempts[0].Sent
			e := l.at(p.ID, a.Offset)
			if e == nil {
				by, sent := l.removal(a.Offset, a.Answered), a.Sent
				if a.Duplicate {
					sent = p.Attempts[0].Sent
				}
				// A removal that was over before the publish was sent does not include it.
				if by == nil || by.over(sent) {
					continue
				}
				e = &entry{id: p.ID, subject: p.Subject, offset: a.Offset, ts: h.Began.Add(a.Answered).UnixMilli(), gone: by.Kind, by: by, mid: p.Mid, user: p.User, due: -1, acked: -1}
				l.add(e)
			}
			if e.due < 0 || a.Answered < e.due {
				e.due = a.Answered
			}
			e.acked = max(e.acked, a.Answered)
		}
	}
}

// markSeconds marks messages that Kafka accepted twice. A record that was lost in an unclean
// election does not count as the first, because the cluster forgets it too. Neither does one of an
// earlier topic with the same name, even if retention had deleted it before that topic ended.
func (l *line) markSeconds(r *Report) {
	var list []*entry
	for _, es := range l.byID {
		for _, e := range es {
			if e.mid != "" && (e.gone == "" || e.gone == Deleted) {
				list = append(list, e)
			}
		}
	}
	slices.SortFunc(list, func(a, b *entry) int { return cmp.Compare(a.offset, b.offset) })
	type message struct {
		user, mid, subject string
		life               uint64
	}
	had := map[message]bool{}
	for _, e := range list {
		a := message{e.user, e.mid, e.subject, l.life(e.by)}
		e.second = had[a]
		had[a] = true
		if e.second {
			r.TwiceInKafka++
		}
	}
}

func sortedPartitions(m map[Partition]*line) []Partition {
	var ps []Partition
	for p := range m {
		ps = append(ps, p)
	}
	slices.SortFunc(ps, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
	})
	return ps
}

func or(a, b string) string {
	if a != "" {
		return a
	}
	return b
}

// offset converts a position to an offset, or returns -1 if its epoch is unknown.
func (l *line) offset(p Pos) int64 {
	if base, ok := l.base[p.Epoch]; ok {
		return base + int64(p.Seqno)
	}
	return -1
}
