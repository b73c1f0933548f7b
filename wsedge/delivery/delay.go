package delivery

import "github.com/tidewire/tidewire/cache"

// A delay measures for how long records have waited for the cursor of a list. The times in the cache cannot tell,
// because they come from other machines' clocks. So the cursor notes where the log ended at some time. When it has
// sent everything up to there, the client is current as of that time, and the cursor notes the next end.
//
// The zero value means that nothing waits. Times are by mono.Milliseconds, and Subscriber.mu guards all fields.
type delay struct {
	asOf  int64       // the client was sent everything that the cache had at this time
	end   cache.Index // where the log ended at endAt; 0: the cursor has not looked yet
	endAt int64
}

// maxDelay is how many milliseconds a list's records may wait for its client before replaced ones are skipped.
const maxDelay = 1000

// noteEnd begins the next measurement.
func (d *delay) noteEnd(end cache.Index, now int64) {
	if d.asOf == 0 {
		d.asOf = now
	}
	d.end, d.endAt = end, now
}

// updateDelay completes the measurement if the cursor has reached its end, and reports whether another may begin.
func (c *cursor) updateDelay() bool {
	d := &c.delay
	if d.end == 0 {
		return true
	}
	if c.replay != nil || c.index < d.end {
		return false
	}
	d.asOf = d.endAt
	return true
}

// waited returns an upper bound for how many milliseconds a change has waited for the subscription, beyond the
// interval of conflation that its client has asked for. Subscriber.mu is held.
func (sub *Subscription) waited(now int64) (longest int64) {
	for _, c := range *sub.cursors.Load() {
		if c.delay.asOf == 0 || c.replay == nil && c.index >= c.log.Bounds().End {
			continue
		}
		c.updateDelay()
		longest = max(longest, now-c.delay.asOf-sub.every.Milliseconds())
	}
	return longest
}

// catchUp starts a round of conflation up to end if the list has waited too long for its client. For as long as the
// client then keeps it waiting, the next rounds start at once: otherwise the list would age by maxDelay between any
// two. Subscriber.mu is held.
func (c *cursor) catchUp(end cache.Index, now int64) {
	sub := c.sub
	if c.conflate != nil || !c.live || c.index >= end || !sub.s.isBehind() {
		return
	}
	if c.delay.endAt != 0 && now-c.delay.endAt > maxDelay || now-sub.caughtUpAt <= maxDelay {
		sub.caughtUpAt = now
		c.conflate = &conflation{once: true, catchesUp: true}
		c.beginRound(end, now)
	}
}
