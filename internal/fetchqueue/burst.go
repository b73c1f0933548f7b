package fetchqueue

import "time"

// burstTime is how soon after its arrival a search of a burst must be done. An op may take ten seconds.
const burstTime = 9 * time.Second

// A burst is what a flow has done since its queue was last empty. It spares the searches at the start of a crowd, which
// may be all that come: if they were refused, the broker would be idle until their retries. Later searches get no more
// than QueueTimeout, or a lasting overload would make each that is served wait for burstTime.
type burst struct {
	began    int64
	promised int // The searches that have begun are expected to need so many fetches.
	answered int

	// The broker has last shown an overload at overloadedAt, when answered had the value answeredThen.
	overloadedAt int64
	answeredThen int
}

// hasRoomFor reports whether a search belongs to the burst, and would be done in time at the pace so far.
func (b *burst) hasRoomFor(r *Request, running int, now int64) bool {
	if time.Duration(r.asked.time-b.began) > QueueTimeout || now <= b.began {
		return false
	}
	// The running fetches are about half done, if the broker answers at all.
	pace := float64(b.answered+min(running, b.answered)/2) / float64(now-b.began)
	// A width that has grown too fast stalls the broker once, which says nothing about the time after that.
	if since := now - b.overloadedAt; b.overloadedAt > 0 && since >= int64(calmTime) {
		pace = float64(b.answered-b.answeredThen) / float64(since)
	}
	return float64(b.promised+r.expected-b.answered) <= pace*float64(r.asked.time+int64(burstTime)-now)
}
