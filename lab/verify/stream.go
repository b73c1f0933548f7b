package verify

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// judgeOrder checks that the positions of the records in Kafka are in the order of their offsets.
func (t *truth) judgeOrder(r *Report) {
	for _, p := range sortedPartitions(t.lines) {
		l := t.lines[p]
		var held []*entry
		for _, e := range l.order {
			if e.gone == "" {
				held = append(held, e)
			}
		}
		slices.SortFunc(held, func(a, b *entry) int { return cmp.Compare(a.offset, b.offset) })
		for i := 1; i < len(held); i++ {
			if a, b := held[i-1], held[i]; !b.pos.After(a.pos) {
				r.breach(1, Breach{Kind: Disagree, Partition: p.String(), Detail: fmt.Sprintf(
					"positions are not in the order of offsets: %s has %v at offset %d, %s has %v at offset %d", a.id, a.pos, a.offset, b.id, b.pos, b.offset)})
			}
		}
	}
}

// stream has the state of a subscriber while its events are checked.
type stream struct {
	h       *History
	t       *truth
	s       *Subscriber
	r       *Report
	topic   string
	cursors map[int32]*cursor
	given   map[*entry]int // how often each record was delivered
	// Records that a node reported as lost before the subscriber had reached them.
	lost    map[*entry]bool
	strange map[string]bool // ids of unknown records that were already reported
	node    string
	began   bool // it has had a subscription
	skipped []skip
}

// cursor is how far the subscriber is in one partition. It has all records up to pos, or knows that
// they are lost.
type cursor struct {
	line *line
	mine []*entry // records that match its subscription, by position
	next int      // index in mine of the first record after pos
	pos  Pos
	// unset means that no vector has had this partition yet. Then the subscriber must get all
	// records that were written after its subscription.
	unset bool
	since int64 // unix ms
}

// skip is a record that the subscriber did not get before later ones.
type skip struct {
	e    *entry
	part Partition
	kind Kind // kind of the breach if the record does not come later either
	at   time.Duration
	node string
	how  string
}

func judgeStream(h *History, t *truth, s *Subscriber, r *Report) {
	w := &stream{h: h, t: t, s: s, r: r, topic: topicOf(s.Subject), cursors: map[int32]*cursor{}, given: map[*entry]int{}, lost: map[*entry]bool{}, strange: map[string]bool{}}
	for p, l := range t.lines {
		if p.Topic != w.topic {
			continue
		}
		c := &cursor{line: l, unset: true, since: 1<<63 - 1}
		for _, e := range l.order {
			if matches(s.Subject, e.subject) {
				c.mine = append(c.mine, e)
			}
		}
		w.cursors[p.Index] = c
	}
	for i := range s.Events {
		w.event(&s.Events[i])
	}
	if !w.began {
		if h.Settled && !s.Left {
			w.breach(1, NeverThere, nil, nil, "no subscription to "+s.Subject+" was made")
		}
		return
	}
	if h.Settled && !s.Left {
		for _, c := range w.sorted() {
			for _, e := range c.mine[c.next:] {
				if e.gone == "" && c.due(e) {
					w.skipped = append(w.skipped, skip{e, c.line.part, Lost, h.End, w.node, "had not come at the end"})
					if w.given[e] == 0 {
						r.Pending++
					}
				}
			}
		}
	}
	w.reportSkipped()
}

func (w *stream) sorted() []*cursor {
	var list []*cursor
	for _, c := range w.cursors {
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b *cursor) int { return cmp.Compare(a.line.part.Index, b.line.part.Index) })
	return list
}

func (w *stream) breach(n int, k Kind, e *Event, c *cursor, detail string) {
	b := Breach{Kind: k, Subscriber: w.s.Name, Detail: detail}
	if w.node != "" {
		b.Detail += ", on " + w.node
	}
	if e != nil {
		b.Time = e.Time
	}
	if c != nil {
		b.Partition = c.line.part.String()
	}
	w.r.breach(n, b)
}

func (w *stream) event(e *Event) {
	switch e.Kind {
	case Connect:
		w.node = e.Node
	case Subbed:
		w.subbed(e)
	case Gap:
		w.gap(e)
	case Msg:
		w.msg(e)
	case Violation:
		w.breach(1, WrongAnswer, e, nil, e.Message)
	}
}

// due reports whether the subscriber must get a record that is after its position.
func (c *cursor) due(e *entry) bool { return !c.unset || e.ts > c.since }

// advance moves the cursor to pos. Records between the old position and pos were skipped. held is
// the kind of breach for a skipped record that Kafka still has, and gone for one that it does not
// have. Empty: it is no breach.
func (w *stream) advance(c *cursor, pos Pos, e *Event, held, gone Kind, how string) {
	for ; c.next < len(c.mine) && !c.mine[c.next].pos.After(pos); c.next++ {
		m := c.mine[c.next]
		if m.pos == pos && e.Kind == Msg || !c.due(m) || w.given[m] > 0 {
			continue
		}
		switch {
		case m.gone != "" && w.lost[m]:
			w.r.Declared++
		case m.gone == "" && held != "":
			w.skipped = append(w.skipped, skip{m, c.line.part, held, e.Time, w.node, how})
		case m.gone != "" && gone != "":
			w.skipped = append(w.skipped, skip{m, c.line.part, gone, e.Time, w.node, how})
		case m.gone != "" && held == FalseLoss:
			w.r.Declared++
		}
	}
	if pos.After(c.pos) {
		c.pos = pos
	}
	c.unset = false
}

// reportSkipped reports the skipped records that did not come later either. Those that came later
// were already reported as out of order. If a node reported a record as lost that Kafka has, this
// is always a breach.
func (w *stream) reportSkipped() {
	for i := 0; i < len(w.skipped); {
		first := w.skipped[i]
		var ids []string
		n := 0
		for ; i < len(w.skipped); i++ {
			s := w.skipped[i]
			if s.kind != first.kind || s.part != first.part || s.at != first.at {
				break
			}
			if s.kind != FalseLoss && w.given[s.e] > 0 {
				continue
			}
			if n++; n <= 3 {
				ids = append(ids, fmt.Sprintf("%s %v offset %d", s.e.id, s.e.pos, s.e.offset))
			}
		}
		if n == 0 {
			continue
		}
		more := ""
		if n > len(ids) {
			more = fmt.Sprintf(" and %d more", n-len(ids))
		}
		w.node = first.node
		w.r.breach(n, Breach{Kind: first.kind, Subscriber: w.s.Name, Partition: first.part.String(), Time: first.at,
			Detail: fmt.Sprintf("%v%s %s, on %s", ids, more, first.how, or(first.node, "no node"))})
	}
}

func (w *stream) subbed(e *Event) {
	d := e.Detail
	if d == nil {
		d = &Detail{}
	}
	if !w.began || !d.Resumed {
		w.began = true
		now := w.h.Began.Add(e.Time).UnixMilli()
		for _, c := range w.cursors {
			c.pos, c.next, c.unset, c.since = Pos{}, 0, true, now
		}
		for _, at := range d.At {
			if c := w.cursors[at.Partition]; c != nil {
				w.advance(c, at.Pos, e, "", "", "")
				if at.Pos == (Pos{}) { // it gets the partition from its first record
					w.declare(c, func(m *entry) bool { return m.by != nil && m.by.over(e.Time) })
				}
			}
		}
		return
	}
	w.r.Resumes++
	held, gone, how := Lost, Undeclared, "missing after a resume that was reported as complete"
	if !d.Recovered {
		held, gone, how = FalseLoss, "", "reported as lost by a resume ("+d.Reason+"), but in Kafka"
		if d.Reason == "unknown_epoch" && w.h.forgot(e.Time) {
			w.setBack(d)
		} else {
			w.justify(e, d)
		}
	}
	for _, at := range d.At {
		if c := w.cursors[at.Partition]; c != nil {
			w.advance(c, at.Pos, e, held, gone, how)
		}
	}
	for _, lost := range d.Lost {
		if c := w.cursors[lost.Partition]; c != nil && !d.Recovered {
			w.declare(c, func(m *entry) bool { return !lost.From.After(m.pos) && !m.pos.After(lost.To) })
		}
	}
}

// declare marks missing records that a node has reported as lost. A node may do so before the
// subscriber has reached them.
func (w *stream) declare(c *cursor, which func(m *entry) bool) {
	for _, m := range c.mine[c.next:] {
		if m.gone != "" && which(m) {
			w.lost[m] = true
		}
	}
}

func (w *stream) gap(e *Event) {
	d := e.Detail
	if d == nil {
		d = &Detail{}
	}
	w.justify(e, d)
	for _, at := range d.At {
		if c := w.cursors[at.Partition]; c != nil {
			w.advance(c, at.Pos, e, FalseLoss, "", "reported as lost by a gap ("+d.Reason+"), but in Kafka")
			// Only records that existed at that time.
			if now := w.h.Began.Add(e.Time).UnixMilli(); d.Reason == string(Truncated) {
				w.declare(c, func(m *entry) bool {
					// The node could not know about later losses.
					return m.gone != Deleted && m.ts <= now && (m.by == nil || m.by.Began <= e.Time)
				})
			}
		}
	}
}

// justify checks that records which a node reports as lost were really removed from Kafka.
func (w *stream) justify(e *Event, d *Detail) {
	for _, lost := range d.Lost {
		c := w.cursors[lost.Partition]
		if c == nil || !w.removedAfter(c, Pos{}, e.Time) {
			w.breach(1, FalseLoss, e, c, fmt.Sprintf("%v to %v of partition %d were reported as lost (%s), but nothing was removed there", lost.From, lost.To, lost.Partition, d.Reason))
			continue
		}
		if d.Reason == string(Truncated) {
			continue // Kafka may still have some of these records, and they may come later
		}
		for _, m := range c.mine {
			if m.gone == "" && !lost.From.After(m.pos) && !m.pos.After(lost.To) {
				w.breach(1, FalseLoss, e, c, fmt.Sprintf("%s %v was reported as lost (%s), but is in Kafka", m.id, m.pos, d.Reason))
			}
		}
	}
	if len(d.Lost) > 0 {
		return
	}
	for _, at := range d.At {
		c := w.cursors[at.Partition]
		if c == nil {
			continue
		}
		pos := c.pos
		if w.h.forgot(e.Time) {
			pos = Pos{} // the cluster does not know what the subscriber has
		}
		if w.removedAfter(c, pos, e.Time) {
			return
		}
	}
	w.breach(1, FalseLoss, e, nil, "a loss was reported ("+d.Reason+"), but no record was removed that the subscriber did not have")
}

// removedAfter reports whether records after a position had been removed from Kafka before a time.
// If Kafka has used offsets again, any position may be affected.
func (w *stream) removedAfter(c *cursor, pos Pos, now time.Duration) bool {
	for _, rm := range c.line.removals {
		if rm.Began <= now && (rm.Kind != Deleted || rm.To == 0 || rm.To > c.line.offset(pos)+1) {
			return true
		}
	}
	return c.line.vague
}

func (w *stream) msg(e *Event) {
	w.r.Delivered++
	c := w.cursors[e.Partition]
	if c == nil || len(c.line.byID[e.ID]) == 0 {
		w.unknown(e, c)
		return
	}
	m := c.pick(e)
	switch {
	case e.Damaged && !m.damaged:
		w.breach(1, Damaged, e, c, fmt.Sprintf("the value of %s is not what was written", e.ID))
	case e.Subject != m.subject:
		w.breach(1, Damaged, e, c, fmt.Sprintf("%s has subject %s, but arrived with %s", e.ID, m.subject, e.Subject))
	case !matches(w.s.Subject, m.subject):
		w.breach(1, WrongAnswer, e, c, fmt.Sprintf("%s of %s was delivered to a subscriber of %s", e.ID, m.subject, w.s.Subject))
	}
	w.given[m]++
	if n := w.given[m]; n > 1 {
		w.breach(1, Repeated, e, c, fmt.Sprintf("%s %v was delivered %d times", e.ID, e.Pos, n))
		return
	}
	if m.second {
		w.breach(1, Doubled, e, c, fmt.Sprintf("%s %v was delivered, but is the second record of a message", e.ID, e.Pos))
		return
	}
	if !m.placed {
		return
	}
	if !c.unset && !m.pos.After(c.pos) {
		w.breach(1, OutOfOrder, e, c, fmt.Sprintf("%s %v was delivered after %v", e.ID, m.pos, c.pos))
		return
	}
	w.checkPrev(e, c, m)
	w.advance(c, m.pos, e, Lost, Undeclared, fmt.Sprintf("were not delivered before %s %v", e.ID, m.pos))
}

// pick returns the record of a message that an event is about. Kafka may have accepted the message
// more than once.
func (c *cursor) pick(e *Event) *entry {
	list := c.line.byID[e.ID]
	for _, m := range list {
		if m.placed && m.pos == e.Pos {
			return m
		}
	}
	return list[0]
}

// unknown handles a record that is not in Kafka and, as far as is known, never was.
func (w *stream) unknown(e *Event, c *cursor) {
	fate, written := w.t.fate[e.ID]
	switch {
	case w.strange[e.ID]:
	case e.Damaged && !written:
		w.breach(1, Damaged, e, c, fmt.Sprintf("the record at %v of partition %d has no id", e.Pos, e.Partition))
	case fate.Outcome == Aborted:
		w.breach(1, Phantom, e, c, fmt.Sprintf("%s %v belongs to an aborted transaction", e.ID, e.Pos))
	case c != nil && c.line.replaced(e.Pos) && (!written || fate.Outcome == Unknown):
		// Kafka may have had it in a part of its log that was truncated.
	case c != nil && c.line.deleted(e.Pos) && w.t.published[e.ID]:
		// Kafka had it, but nobody got the answer. A repeat went to another partition, as keys had
		// moved.
	default:
		w.breach(1, Phantom, e, c, fmt.Sprintf("%s %v is not in partition %d in Kafka", e.ID, e.Pos, e.Partition))
	}
	w.strange[e.ID] = true
}

// checkPrev checks the position of the previous record in a message. Clients rely on it to notice
// missing records.
func (w *stream) checkPrev(e *Event, c *cursor, m *entry) {
	if e.Prev == (Pos{}) {
		return
	}
	sure := m.prev // the last previous record whose position is certain
	for sure != nil && sure.guessed {
		sure = sure.prev
	}
	switch {
	case !m.pos.After(e.Prev):
		w.breach(1, Disagree, e, c, fmt.Sprintf("%s %v names %v as the previous record, which is not before it", e.ID, m.pos, e.Prev))
	case sure != nil && sure.gone == "" && sure.pos.After(e.Prev):
		w.breach(1, Disagree, e, c, fmt.Sprintf("%s %v names %v as the previous record, but %s %v comes between them", e.ID, m.pos, e.Prev, sure.id, sure.pos))
	case sure != m.prev:
		// The records between them are from before this run, or were never delivered.
	case len(c.line.removals) == 0 && !c.line.vague && (m.prev == nil || e.Prev.After(m.prev.pos)):
		w.breach(1, Disagree, e, c, fmt.Sprintf("%s %v names %v as the previous record, but its subject has no record there", e.ID, m.pos, e.Prev))
	}
}
