package tidewire

import (
	"fmt"
	"slices"
	"time"
)

// A clock tells a node's time, because the device's may be wrong by hours.
type clock struct {
	told int64 // in unix milliseconds; 0: the node's release does not search Kafka for earlier attempts
	at   time.Time
}

func (c *clock) set(now int64) {
	if now > 0 {
		*c = clock{told: now, at: time.Now()}
	}
}

func (c *clock) now() int64 { return c.told + time.Since(c.at).Milliseconds() }

// NodeTime returns the current time by the cluster's clock, which stamps the records that clients publish. isKnown is
// false until the client has connected once.
func (c *Client) NodeTime() (now time.Time, isKnown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clock.told == 0 {
		return time.Time{}, false
	}
	return time.UnixMilli(c.clock.now()), true
}

// attempts has the times of the first and the last attempt of a publish that may have been written, in
// unix milliseconds by the cluster's clock (see docs/protocol.md, "Retries"). The zero value says that
// nothing was written.
type attempts struct{ first, last int64 }

func (a attempts) exist() bool { return a != attempts{} }

// add notes an attempt, and returns the frame with its times.
func (a *attempts) add(frame []byte, node clock) []byte {
	sent := node.now()
	frame = fmt.Appendf(slices.Clip(frame[:len(frame)-1]), `,"sent":%d`, sent)
	if !a.exist() {
		*a = attempts{sent, sent}
		return append(frame, '}')
	}
	frame = fmt.Appendf(frame, `,"tried":[%d,%d]}`, a.first, a.last)
	*a = attempts{min(a.first, sent), max(a.last, sent)}
	return frame
}
