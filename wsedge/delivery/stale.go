package delivery

import (
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A list is stale while it may lack changes that Kafka had staleAfter ago. Its age is the lag of the node, or the age
// of the changes that wait for the connection. The topic's lists are checked when the former crosses a limit, and a
// connection's lists while it is busy (see busy.go), so idle lists cost nothing.

// These are milliseconds.
const (
	staleAfter = 10_000
	// freshWithin is lower, so that a list near the limit does not alternate.
	freshWithin = 5000
	// staleStep is by how much a stale list must have advanced before its client is told again.
	staleStep = 5000
)

// StateLag returns an upper bound for how far this node's state of a topic is behind Kafka. ok is false if the topic
// has no state.
func (svc *Service) StateLag(topic string) (lag time.Duration, ok bool) {
	return svc.Backend.StateLag(topic)
}

// topicLag caches the result of StateLag for a topic that has had lists.
type topicLag struct {
	// asOf is when the node last had all that Kafka had, by mono.Milliseconds. It is 0 until the first list.
	asOf atomic.Int64
	// holdsStale means that some list cannot become fresh before the lag falls.
	holdsStale atomic.Bool
	reported   int64 // asOf when the lists were last told of a lag; owned by watchLag
}

func (l *topicLag) at(now int64) int64 {
	if asOf := l.asOf.Load(); asOf != 0 {
		return max(0, now-asOf)
	}
	return 0
}

// refreshLag asks the Backend, so the caller must hold no lock.
func (th *topicHub) refreshLag() {
	if lag, ok := th.svc.StateLag(th.name); ok {
		th.lag.asOf.Store(mono.Milliseconds() - lag.Milliseconds())
	}
}

// watchLag checks all lists of a topic whenever the node's lag is news for them.
func (svc *Service) watchLag() {
	for mono.Sleep(svc.Crew.Context, time.Second) == nil {
		for _, th := range svc.hub.all() {
			if th.lag.asOf.Load() == 0 {
				continue
			}
			th.refreshLag()
			if th.lag.isNews(mono.Milliseconds()) {
				th.checkLists()
			}
		}
	}
}

func (l *topicLag) isNews(now int64) bool {
	lag := l.at(now)
	if lag <= freshWithin {
		l.reported = 0
		return l.holdsStale.Swap(false)
	}
	if lag <= staleAfter || now-lag-l.reported < staleStep {
		return false
	}
	l.reported = now - lag
	return true
}

func (th *topicHub) checkLists() {
	for _, sub := range th.subscriptions() {
		if !sub.state {
			continue
		}
		sub.s.mu.Lock()
		if sub.isLiveList() {
			sub.checkStale(mono.Milliseconds())
		}
		sub.s.mu.Unlock()
		sub.s.Enqueue()
	}
}

// isLiveList reports whether the subscription has state, and has sent its snapshot. Subscriber.mu is held.
func (sub *Subscription) isLiveList() bool { return sub.state && sub.waiting == 0 && !sub.ended }

// checkStale tells the client if its list has become stale or fresh, and returns the list's age in milliseconds.
// Subscriber.mu is held, and the caller must call Enqueue.
func (sub *Subscription) checkStale(now int64) (age int64) {
	s := sub.s
	lag := sub.th.lag.at(now)
	age, _ = sub.backlogAge(now)
	age = max(age, lag)
	wasStale := sub.staleAsOf != 0
	switch {
	case wasStale && age <= freshWithin:
		sub.staleAsOf = 0
		s.svc.staleLists.Add(-1)
		s.SendLocked(protocol.Fresh{Subject: sub.Text})
	case !wasStale && age > staleAfter:
		s.svc.staleLists.Add(1)
		fallthrough
	case wasStale && now-age-sub.staleAsOf >= staleStep:
		sub.staleAsOf = now - age
		s.SendLocked(protocol.Stale{Subject: sub.Text, Behind: age})
	}
	if sub.staleAsOf != 0 && lag > freshWithin {
		sub.th.lag.holdsStale.Store(true)
	}
	return age
}

// sendLive tells the client that a subscription has caught up with the node. If it is a stale list, the client learns
// that first, so that it never shows the list as live. Subscriber.mu is held.
func (sub *Subscription) sendLive(at protocol.Vector) {
	s := sub.s
	if sub.state {
		now := mono.Milliseconds()
		s.busy.hasLists = true
		if sub.checkStale(now) > freshWithin {
			s.noteBusy(now)
			if s.busy.hasDeadline { // That deadline may be too late for this list, so the next check is made now.
				s.busy.checkAt = now
			}
		}
	}
	s.SendLocked(protocol.Live{Subject: sub.Text, At: at})
}
