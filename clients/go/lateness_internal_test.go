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

// No timer runs here, as none has run when a process continues.
func TestFreshnessAfterAFreezeOrASleep(t *testing.T) {
	for _, cause := range []string{"freeze", "sleep"} {
		n := &conn{}
		s := &Subscription{c: &Client{conn: n}, feed: &feed{keys: &keys{}, live: true}, fresh: freshness{on: n}}
		now := time.Now()
		n.lateness.heartbeat(now, now, 0, maxTimeout)
		if !s.Freshness().IsLive {
			t.Fatalf("the state is not live before the %s", cause)
		}
		// A test cannot advance one clock alone, so it moves that clock's deadline back.
		deadline := &n.lateness.due
		if cause == "sleep" {
			deadline = &n.lateness.dueOn
		}
		*deadline = deadline.Add(-time.Hour)
		got := s.Freshness()
		if !got.IsStale || !got.AsOf.Equal(now) {
			t.Errorf("after a %s: %+v", cause, got)
		}
	}
}
