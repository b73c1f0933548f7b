package tidewire

import "time"

const (
	driftDivisor = 1000 // The clocks of a node and a client may run a thousandth apart.
	quietGrace   = time.Second
	checkEvery   = time.Second // A sleep is noticed this soon after its end.
	maxTimeout   = 10 * time.Minute
)

// lateness tells from the heartbeats of one connection whether its frames are late. The node cannot say that itself,
// because its stale op would wait in the same backlog, or be lost in the same silent network.
type lateness struct {
	elapsed  time.Duration
	baseline time.Duration // This is the offset between the two clocks for a heartbeat without a delay.
	isBusy   bool          // The last heartbeat had a timeout.
	isLate   bool          // The connection was late when the last heartbeat came.
	sentAt   time.Time
	// due is when a busy connection becomes late, or when a quiet one is no longer late.
	due time.Time
	// dueOn is the deadline of a busy connection by the time of day, which goes on while the machine sleeps.
	dueOn time.Time
}

// heartbeat handles an hb on a connection whose first frame came at began. That of a quiet connection has no timeout.
func (l *lateness) heartbeat(began, now time.Time, elapsed, timeout time.Duration) {
	wasLate := !l.since(now).IsZero()
	if timeout <= 0 {
		// This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment.
		if l.isBusy {
			l.isBusy, l.isLate, l.due = false, wasLate, now.Add(quietGrace)
		}
		return
	}
	timeout = min(timeout, maxTimeout)
	offset := now.Sub(began) - elapsed
	l.baseline = min(offset, l.baseline+max(0, elapsed-l.elapsed)/driftDivisor)
	delay := offset - l.baseline
	l.elapsed, l.isBusy, l.isLate = elapsed, true, wasLate && delay > timeout/2
	l.sentAt = now.Add(-delay)
	l.due = l.sentAt.Add(timeout)
	l.dueOn = l.due.Round(0)
}

// since returns when the node sent its last heartbeat if the connection is late, and otherwise the zero time.
func (l *lateness) since(now time.Time) time.Time {
	isLate := l.isBusy
	if now.Before(l.due) && (!l.isBusy || now.Before(l.dueOn)) {
		isLate = l.isLate
	}
	if !isLate {
		return time.Time{}
	}
	return l.sentAt
}
