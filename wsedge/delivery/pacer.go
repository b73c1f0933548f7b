package delivery

import (
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
)

// A pacer knows whether a client keeps up with its records. There are two kinds of backpressure, which are independent of
// each other:
//
//   - The subscriber is blocked while its socket is full. Nothing is sent then, see blocked.go.
//   - It is throttled from when its flow control window is full until no cursor waits any more. Answers are still sent,
//     but records only as pongs open the window, see throttle.go.
//
// A blocked subscriber is always lagging, and stays so until a flush leaves nothing that waits for the socket.
//
// Subscriber.mu guards all fields. The atomic ones may be read without it.
type pacer struct {
	flow         flow.Window
	peer         flow.Peer    // the Owner. Set once
	listEndedAt  int64        // when a subscription that skips records last ended; 0: never
	pongAt       int64        // when the last pong of any kind arrived, or else the connection began
	sincePong    int64        // bytes of records that were sent since then
	throttledAt  int64        // since when cursors have had to wait for pongs; 0: they have caught up
	lastText     atomic.Int64 // when the last text frame was sent, by mono.Milliseconds
	blocked      atomic.Bool  // only the goroutine that waits for the socket may write
	lagging      bool         // was blocked and has not caught up since
	unresponsive bool         // records have had to wait, and the client has not answered a ping for seconds
	pingDeferred bool         // see Subscriber.ping
}

// slowestLink is the rate, in bytes a second, above which records may be the reason for a late pong.
const slowestLink = 8000

// sent counts bytes of records that were written to the connection.
func (p *pacer) sent(n int, by grant, now int64) {
	p.sincePong += int64(n)
	switch by {
	case byWindow:
		p.flow.Sent(n, now)
	case byFloor:
		p.flow.SentOnFloor(n, now)
	case byBypass:
		p.flow.SentInBypass(n, now)
	}
}

func (p *pacer) pong(payload []byte, now int64) {
	p.pongAt, p.sincePong = now, 0
	p.flow.Pong(payload, now)
}

// mayHaveBacklog reports whether all unanswered pings may be waiting behind records. The socket need not be full for
// that, because a proxy takes megabytes. With flow control there are pings between the records.
func (p *pacer) mayHaveBacklog(now int64) bool {
	silence := now - p.pongAt
	isInProxy := silence <= p.peer.BacklogTimeout() && p.sincePong > silence*slowestLink/1000
	return !p.flow.IsOn() && (p.lagging || isInProxy)
}

func (p *pacer) block() {
	p.blocked.Store(true)
	p.lagging = true
}

func (p *pacer) unblock() { p.blocked.Store(false) }

func (p *pacer) isBlocked() bool { return p.blocked.Load() }

// takesNoData reports whether operators see the client as blocked. Flow control usually stops before the socket is full.
func (p *pacer) takesNoData() bool { return p.isBlocked() || p.unresponsive }

// endLag records that nothing waits for the socket any more.
func (p *pacer) endLag() { p.lagging = false }

func (p *pacer) isThrottled() bool { return p.throttledAt != 0 }

// isBehind reports whether the client has made its cursors wait, and has not caught up since.
func (p *pacer) isBehind() bool { return p.lagging || p.isThrottled() }

// isTooSlow reports whether the client is the reason that a cursor of sub has fallen out of the cache. A short wait for a
// pong does not count. Neither does a slow link under a list, which catches up from the index of its keys.
func (p *pacer) isTooSlow(sub *Subscription) bool {
	now := mono.Milliseconds()
	if sub.state && p.flow.IsOn() {
		return p.flow.Silence(now) > staleAfter
	}
	return p.lagging || p.isThrottled() && now-p.throttledAt > maxDelay
}

// isStalled reports whether the client has read nothing for so long that it counts as slow in any case.
func (p *pacer) isStalled(timeout time.Duration) bool {
	now := mono.Milliseconds()
	idle := now - p.lastText.Load()
	if !p.lagging { // The socket still takes heartbeats.
		idle = p.flow.Silence(now)
	}
	return idle > timeout.Milliseconds()
}
