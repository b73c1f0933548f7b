package verify

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// judgeTimes measures how long subscribers had to wait.
func judgeTimes(h *History, t *truth, r *Report) {
	all := silences(h, t)
	if len(all) > 0 {
		r.Silence = all[0]
	}
	r.Silences = all[:min(len(all), 20)]
	for _, s := range all {
		if h.Limits.Silence == 0 || s.For <= h.Limits.Silence {
			break
		}
		r.breach(1, Breach{Kind: TooSilent, Subscriber: s.Subscriber, Partition: s.Partition, Time: s.From,
			Detail: fmt.Sprintf("%s without a record while one was in Kafka, on %s; the limit is %s", s.For.Round(time.Millisecond), s.Node, h.Limits.Silence)})
	}
	resume, catchUp := map[string][]time.Duration{}, map[string][]time.Duration{}
	for i := range h.Subscribers {
		r.Unended += resumes(&h.Subscribers[i], r, h.Limits.Resume, resume, catchUp)
	}
	r.ToResume, r.ToCatchUp = summary(resume), summary(catchUp)
}

func summary(by map[string][]time.Duration) map[string]Percentiles {
	out := map[string]Percentiles{}
	for cause, d := range by {
		out[cause] = percentiles(d)
	}
	return out
}

// leastSilence is the shortest silence that is reported.
const leastSilence = 10 * time.Millisecond

// Silences returns the silences that overlap [from, to), longest first. In each of them, a record
// of one partition was in Kafka and waited for a connected subscriber. Silences of less than 10 ms
// are left out, and also those of slow readers and those that an outage explains.
func Silences(h History, from, to time.Duration) []Silence {
	var r Report
	var out []Silence
	for _, s := range silences(&h, learn(&h, &r)) {
		if s.From < to && s.From+s.For > from {
			out = append(out, s)
		}
	}
	return out
}

func silences(h *History, t *truth) []Silence {
	var out []Silence
	for i := range h.Subscribers {
		if s := &h.Subscribers[i]; !s.Slow {
			out = append(out, t.silencesOf(h, s)...)
		}
	}
	slices.SortStableFunc(out, func(a, b Silence) int { return int(b.For - a.For) })
	return out
}

// silencesOf checks each partition separately, because each has its own coordinator.
func (t *truth) silencesOf(h *History, s *Subscriber) []Silence {
	var out []Silence
	topic, node := topicOf(s.Subject), ""
	last := map[int32]time.Duration{} // when the connection last got a record of the partition
	since := time.Duration(-1)        // when the connection got its subscription
	for i := range s.Events {
		switch e := &s.Events[i]; e.Kind {
		case Connect:
			node, since = e.Node, -1
			clear(last)
		case Disconnect:
			since = -1
		case Subbed:
			since = e.Time
		case Msg:
			if since < 0 {
				continue
			}
			p := Partition{topic, e.Partition}
			from, ok := last[e.Partition]
			last[e.Partition] = e.Time
			l := t.lines[p]
			if l == nil || len(l.byID[e.ID]) != 1 || l.byID[e.ID][0].due < 0 {
				continue
			}
			if !ok {
				from = since
			}
			from = max(from, l.byID[e.ID][0].due)
			if e.Time-from >= leastSilence && !h.excused(node, from, e.Time) {
				out = append(out, Silence{For: e.Time - from, From: from, Subscriber: s.Name, Node: node, Partition: p.String()})
			}
		}
	}
	return out
}

// excused reports whether outages of a node explain a silence in [from, to). Any overlap does,
// because a node needs time to catch up, unless the rest of the silence is still over the limit.
func (h *History) excused(node string, from, to time.Duration) bool {
	overlaps := false
	rest := to - from
	for _, a := range h.Outages {
		end := cmp.Or(a.To, to)
		if a.Node == node && a.From < to && end > from {
			overlaps = true
			rest -= min(end, to) - max(a.From, from)
		}
	}
	return overlaps && (h.Limits.Silence == 0 || rest <= h.Limits.Silence)
}

// resumes measures how long a subscriber took after each disconnect. It returns 1 if the subscriber
// had no subscription at the end.
func resumes(s *Subscriber, r *Report, limit time.Duration, resume, catchUp map[string][]time.Duration) int {
	// The disconnect after which there was no subscription yet, and no complete delivery.
	var lost, caught *Event
	had := false
	for i := range s.Events {
		switch e := &s.Events[i]; e.Kind {
		case Disconnect:
			r.Disconnects++
			if had && lost == nil {
				lost, caught = e, e
			}
		case Subbed:
			had = true
			if lost == nil {
				continue
			}
			took := e.Time - lost.Time
			add(resume, lost, took)
			if limit > 0 && took > limit {
				r.breach(1, Breach{Kind: TooLate, Subscriber: s.Name, Time: lost.Time,
					Detail: fmt.Sprintf("%s from a disconnect (%s) to the next subscription; the limit is %s", took.Round(time.Millisecond), by(lost), limit)})
			}
			lost = nil
		case Live:
			if caught != nil && lost == nil {
				add(catchUp, caught, e.Time-caught.Time)
				caught = nil
			}
		}
	}
	if lost != nil && lost.Time < s.Events[len(s.Events)-1].Time {
		return 1
	}
	return 0
}

func by(e *Event) string {
	if e.Detail == nil || e.By == "" {
		return ByBreak
	}
	return e.By
}

func add(m map[string][]time.Duration, e *Event, d time.Duration) {
	m[by(e)] = append(m[by(e)], d)
	m["all"] = append(m["all"], d)
}
