package tidewire

import (
	"testing"
	"time"
)

// The scenarios cannot demand that something is quick, or last for days.
func TestLateness(t *testing.T) {
	const timeout = 10 * time.Second
	began := time.Unix(1000, 0)
	var l lateness
	isLate := func(at time.Duration) bool { return !l.since(began.Add(at)).IsZero() }

	// This client's clock gains 43 seconds in a day.
	var at, elapsed time.Duration
	for ; elapsed < 24*time.Hour; at, elapsed = at+2001*time.Millisecond, elapsed+2*time.Second {
		l.heartbeat(began, began.Add(at), elapsed, timeout)
		if isLate(at + timeout - time.Millisecond) {
			t.Fatalf("clock drift counts as a delay after %v", elapsed)
		}
	}

	l.heartbeat(began, began.Add(at+7*time.Second), elapsed, timeout)
	if isLate(at+9*time.Second) || !isLate(at+11*time.Second) {
		t.Error("the deadline does not count from when the heartbeat was sent")
	}

	at += time.Minute
	l.heartbeat(began, began.Add(at), 0, 0)
	l.heartbeat(began, began.Add(at+quietGrace/2), 0, 0)
	if !isLate(at+quietGrace-time.Millisecond) || isLate(at+quietGrace) || isLate(at+time.Hour) {
		t.Error("lateness does not end a second after the first plain heartbeat")
	}
}
