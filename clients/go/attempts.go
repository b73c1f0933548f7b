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

// attempts has the times of the first and the last attempt of a publish that may have been written, in
// unix milliseconds by the cluster's clock (see docs/protocol.md, "Retries"). A first of 0 is unknown, and
// then the last is by the device's clock. The zero value says that nothing was written.
type attempts struct{ first, last int64 }

func (a attempts) exist() bool { return a != attempts{} }

// add notes an attempt, and returns the frame with its times. It returns nil if the node could not tell
// the attempt from a new publish.
func (a *attempts) add(frame []byte, node clock) []byte {
	if node.told == 0 {
		if !a.exist() {
			a.last = time.Now().UnixMilli()
		}
		if a.first != 0 || time.Since(time.UnixMilli(a.last)).Abs() > time.Minute {
			return nil
		}
		return frame
	}
	sent := node.told + time.Since(node.at).Milliseconds()
	frame = fmt.Appendf(slices.Clip(frame[:len(frame)-1]), `,"sent":%d`, sent)
	if !a.exist() {
		*a = attempts{sent, sent}
		return append(frame, '}')
	}
	frame = fmt.Appendf(frame, `,"tried":[%d,%d]}`, a.first, a.last)
	if a.first != 0 {
		*a = attempts{min(a.first, sent), max(a.last, sent)}
	}
	return frame
}
