package verify

import "fmt"

// judgePublishes compares the answers to publishes with Kafka. An acknowledged message must have
// the partition and offset in its answer. Kafka may have accepted a message twice, because the
// coordinator can fail before it answers the first time. But subscribers must not get both records,
// which judgeStream checks.
func judgePublishes(h *History, t *truth, r *Report) {
	errs := map[string]int{}
	for i := range h.Publishes {
		p := &h.Publishes[i]
		r.Published++
		if len(p.Attempts) > 1 {
			r.Retried++
		}
		acked := false
		for _, a := range p.Attempts {
			switch a.Outcome {
			case Refused:
				errs[a.Code]++
			case Acked:
				acked = true
				if a.Duplicate {
					r.Duplicates++
				}
				judgeAck(p, a, t, r)
			}
		}
		if acked {
			r.Acked++
			judgeRepeats(p, t, r)
		}
	}
	for _, code := range sortedKeys(errs) {
		r.note("%d publishes were answered %s", errs[code], code)
	}
}

func judgeAck(p *Publish, a Attempt, t *truth, r *Report) {
	part := Partition{p.Topic, a.Partition}
	b := Breach{Kind: AckedLost, Partition: part.String(), Time: a.Answered}
	l := t.lines[part]
	switch {
	case l == nil || len(l.byID[p.ID]) == 0:
		b.Detail = fmt.Sprintf("%s (mid %s) was acknowledged at offset %d by %s, but is not in Kafka", p.ID, p.Mid, a.Offset, a.Node)
		r.breach(1, b)
		return
	case l.at(p.ID, a.Offset) == nil:
		b.Detail = fmt.Sprintf("%s (mid %s) was acknowledged at offset %d by %s, but is at offset %d in Kafka", p.ID, p.Mid, a.Offset, a.Node, l.byID[p.ID][0].offset)
		r.breach(1, b)
		return
	}
	if a.Ack == "replicated" && a.Pos == (Pos{}) {
		b.Kind, b.Detail = WrongAnswer, fmt.Sprintf("%s was acknowledged as replicated by %s without a position", p.ID, a.Node)
		r.breach(1, b)
	}
}

// judgeRepeats reports a message that was written a second time although the cluster must have
// known it: it had already acknowledged the message with its position.
func judgeRepeats(p *Publish, t *truth, r *Report) {
	var known *Attempt
	for i := range p.Attempts {
		a := &p.Attempts[i]
		if a.Outcome != Acked {
			continue
		}
		if known != nil && t.lostBetween(p, known, a) {
			known = nil
		}
		if known != nil && a.Sent >= known.Answered && a.Partition == known.Partition && a.Offset != known.Offset && !a.Duplicate {
			r.breach(1, Breach{Kind: AckedTwice, Partition: Partition{p.Topic, a.Partition}.String(), Time: a.Answered,
				Detail: fmt.Sprintf("%s (mid %s), acknowledged at offset %d by %s with its position, was written again at offset %d by %s", p.ID, p.Mid, known.Offset, known.Node, a.Offset, a.Node)})
		}
		if known == nil && a.Pos != (Pos{}) {
			known = a
		}
	}
}

// lostBetween reports whether the log with a message's first copy was truncated or created again before
// a later attempt was written. The cluster forgets the message with that copy, or it would be lost.
func (t *truth) lostBetween(p *Publish, first, later *Attempt) bool {
	l := t.line(Partition{p.Topic, first.Partition})
	lost, second := l.at(p.ID, first.Offset), l.at(p.ID, later.Offset)
	if lost == nil || lost.gone == "" || second == nil {
		return false
	}
	if lost.gone == Deleted { // A message id outlasts retention, but not its topic.
		return l.life(second.by) > l.life(lost.by)
	}
	return second.by != lost.by
}
