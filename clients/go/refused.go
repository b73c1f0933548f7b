package tidewire

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// Refused says that the cluster refuses a subscription with SubOptions.KeepAsking. A record with Null for each of
// its keys comes before it. If the cluster accepts it later, the whole state follows, and Live.
type Refused struct {
	Err error // *Error or *UnsubscribedError
}

func (*Refused) item() {}

// badRequestInterval keeps a client well below the one bad request a second that a node forgives.
const badRequestInterval = 2 * time.Second

// waitAfterRefusal returns how long to wait if there were so many refusals before this one.
func waitAfterRefusal(before int) time.Duration {
	wait := min(time.Second<<min(before, 5), 30*time.Second)
	return wait - rand.N(wait/4)
}

// later calls f after a time, with mu held. With renew it then sends a fresh token first, which may have a
// permission that the last one lacked; if the connection ends meanwhile, f is not called. A token is fresh if the
// source was called for it after this function, so all that are refused together share one. mu is held.
func (c *Client) later(wait time.Duration, renew bool, f func()) *time.Timer {
	calls := c.tokenCalls.Load()
	return time.AfterFunc(wait, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.withToken(renew, calls, f)
	})
}

// withToken calls f. With renew it first sends a token from a call of the source after so many others.
func (c *Client) withToken(renew bool, calls int64, f func()) {
	if renew && c.conn != nil && c.cfg.TokenSource != nil && c.conn.tokenCall <= calls {
		c.conn.afterRenewal(func(bool) { f() })
		return
	}
	f()
}

// refuse handles the cluster's verdict against a subscription. mu is held.
func (s *Subscription) refuse(code string, why error) {
	if !s.opts.KeepAsking {
		s.finish(why)
		return
	}
	s.stop()
	s.queue, s.head = nil, 0
	for _, subject := range slices.Sorted(maps.Keys(s.has)) {
		s.queue = append(s.queue, s.has[subject].gone(subject))
	}
	s.queue = append(s.queue, &Refused{Err: why})
	s.liveDue = true
	s.wake()
	if !s.subbed {
		s.subbed = true
		close(s.ready)
	}
	calls := s.c.tokenCalls.Load()
	s.again = s.c.later(waitAfterRefusal(s.refusals), false, func() { s.askAgain(code, calls) })
	s.refusals++
}

// askAgain subscribes again after a refusal with this code, which came after so many calls of the token source.
// mu is held.
func (s *Subscription) askAgain(code string, calls int64) {
	c := s.c
	ask := func() {
		s.again = nil
		c.withToken(code == CodeForbidden && s.end == nil, calls, s.start)
	}
	if s.end != nil || code != CodeBadRequest && code != CodeBadSubject && code != CodeLimit {
		ask()
		return
	}
	wait := max(time.Until(c.nextBadRequest), 0)
	c.nextBadRequest = time.Now().Add(wait + badRequestInterval)
	s.again = c.later(wait, false, ask)
}
