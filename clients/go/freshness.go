package tidewire

import "time"

// Freshness says whether the [Subscription.Records] of a subscription with State are up to date.
type Freshness struct {
	// IsLive is false while the state loads, without a connection, and while the state is stale.
	IsLive bool
	// IsStale says that the subscription is connected and gets changes, but is over ten seconds behind Kafka.
	IsStale bool
	// AsOf is when the records were last known to be up to date. It is zero until they are loaded.
	AsOf time.Time
}

// freshness is what a subscription knows of its Freshness. Client.mu guards it.
type freshness struct {
	on      *conn         // The loaded state gets its changes from this connection. It is nil during an interruption.
	since   time.Time     // It is zero while the state is live, and until it is loaded.
	changed chan struct{} // It has one slot.
}

// Freshness returns whether a subscription with State is up to date. Without State it returns the zero value.
func (s *Subscription) Freshness() Freshness {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.fresh.on != nil {
		s.updateFreshness() // After a freeze, the caller may run before the deadline's timer.
	}
	if s.fresh.on != nil && s.fresh.since.IsZero() {
		return Freshness{IsLive: true, AsOf: time.Now()}
	}
	// Without its monotonic reading, the age of AsOf includes a sleep.
	return Freshness{IsStale: s.fresh.on != nil, AsOf: s.fresh.since.Round(0)}
}

// FreshnessChanged returns a channel that gets a value when Freshness has changed, except for the AsOf of a live
// state. It is closed when the subscription has ended.
func (s *Subscription) FreshnessChanged() <-chan struct{} { return s.fresh.changed }

func (f *freshness) set(on *conn, since time.Time) {
	if on == f.on && since.Equal(f.since) {
		return
	}
	f.on, f.since = on, since
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// interrupt notes that no changes come until the next live op.
func (f *freshness) interrupt() {
	if f.on != nil {
		f.set(nil, earlier(f.since, f.on.since.Add(time.Duration(f.on.heard.Load()))))
	}
}

// earlier returns the earlier of two times, of which each may be missing.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// milliseconds converts a number from the server, which must not overflow a Duration.
func milliseconds(ms int64) time.Duration {
	const most = 100 * 365 * 24 * time.Hour
	return time.Duration(min(max(ms, 0), most.Milliseconds())) * time.Millisecond
}

// heartbeat handles an hb. mu is held.
func (n *conn) heartbeat(a *answer) {
	n.lateness.heartbeat(n.since, time.Now(), milliseconds(a.ElapsedMS), milliseconds(a.TimeoutMS))
	n.watchLateness()
}

// watchLateness updates the subscriptions now, and again until lateness is due to change. mu is held.
func (n *conn) watchLateness() {
	if n.c.conn != n {
		return
	}
	now := time.Now()
	for s := range n.c.subs {
		s.updateFreshness()
	}
	n.stopLateTimer()
	if n.lateness.due.After(now) {
		n.lateTimer = n.c.later(min(n.lateness.due.Sub(now), checkEvery), false, n.watchLateness)
	}
}

func (n *conn) stopLateTimer() {
	if n.lateTimer != nil {
		n.lateTimer.Stop()
	}
}

// reportFreshness handles the ops stale and fresh. mu is held.
func (f *feed) reportFreshness(a *answer) {
	if f == nil || f.keys == nil || f.asking {
		return
	}
	f.keys.staleSince = time.Time{}
	if a.Op == "stale" {
		f.keys.staleSince = time.Now().Add(-milliseconds(a.BehindMS))
	}
	for s := range f.readers {
		s.updateFreshness()
	}
}

// updateFreshness combines what the node has reported with the lateness of the connection. mu is held.
func (s *Subscription) updateFreshness() {
	f, n := s.feed, s.c.conn
	if f == nil || f.keys == nil || n == nil {
		return
	}
	since := earlier(f.keys.staleSince, n.lateness.since(time.Now()))
	if f.live {
		s.fresh.set(n, since)
	} else if s.fresh.on != nil {
		// Until live, the records are those of an earlier sub, so nothing makes them fresher.
		s.fresh.set(n, earlier(since, s.fresh.since))
	}
}

// interruptFreshness is called when the server has ended or refused the feed's sub. mu is held.
func (f *feed) interruptFreshness() {
	for s := range f.readers {
		s.fresh.interrupt()
	}
}
