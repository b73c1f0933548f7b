// Package flow is the flow control of a WebSocket. It limits the bytes of records in flight to what the client
// reads in a round trip and about half a second. A backlog then waits in the node, where a list can skip it and
// answers can overtake it, and not in the buffers of the kernel, a proxy or a mobile network.
//
// A socket does not show what a proxy has buffered, so the acknowledgements are pongs. RFC 6455 makes each client
// return the payload of a ping, which it can only do after it has read everything before that ping.
//
// Libraries drop, merge and delay pongs, so a missing one only slows a connection down. See silence.go.
//
// The package has no clock and no lock. All times are monotonic milliseconds.
package flow

import "math"

const (
	// initialSize is about TCP's initial window.
	initialSize = 16 << 10
	minSize     = 4 << 10
	maxSize     = 1 << 30
	// maxGrowth is the factor by which a window may exceed what was in flight. It is above the factor of TCP's slow
	// start, so that the window does not delay a large list.
	maxGrowth = 4
	// pingsPerWindow is below maxGrowth, so the window of a client that keeps up grows until only pingInterval
	// causes pings. A pong costs the node as much CPU as several records.
	pingsPerWindow = 3
	pingInterval   = 1000

	// queueDelay is how long records may wait in buffers. With less, a retransmission would leave the link idle.
	queueDelay = 500
	// firstPongTimeout is how long a client is limited without having returned a payload. It is shorter than the
	// delay from which lists are conflated, so a client that never returns one loses nothing.
	firstPongTimeout = 800

	initialRoundTrip = 1000
	maxRoundTrip     = 10_000
	// A probe leaves the link idle for one round trip, so the next one waits for this many, within limits.
	roundTripsPerProbe = 16
	minProbeInterval   = 2000
	maxProbeInterval   = 20_000
	// longDelay is the delay of a pong from which the round trip may be outdated.
	longDelay = 1000
)

// A phase says how far the measurement of the round trip is. A probe is a ping with nothing in flight before it: only
// its delay tells a long round trip, or a runtime that answers late, from a queue.
type phase uint8

const (
	off         phase = iota // Start has not been called, or Stop has.
	unsupported              // A pong without the payload came first. Only one with it leads to steady.
	starting                 // The first probe is unanswered. Its pong leads to steady.
	steady                   // No probe is under way. A pong may lead to draining or drained.
	draining                 // Nothing is sent until all is acknowledged, which leads to drained. Sending anyway leads to steady.
	drained                  // The next ping is a probe, and leads to probing.
	probing                  // A probe is unanswered. Its pong leads to steady.
)

// A Window decides how many bytes a connection may send, and when it pings. The zero value limits nothing.
//
// Before a flush, the caller pings if ShouldPing says so, and sends at most Room. Then it calls Sent, and pings if
// MustPing says so. While records wait for Room, it calls ShouldRetry, FloorRoom and BypassRoom from time to time.
//
// Invariants:
//  1. acked <= pinged <= sent.
//  2. Room is 0 only if a ping is due or unanswered.
//  3. While a ping is unanswered and none is due, time alone makes FloorRoom and BypassRoom positive, within maxWait.
type Window struct {
	sent         int64 // bytes of records
	pinged       int64 // sent, at the last ping
	pingedBefore int64 // sent, at the ping before that
	acked        int64 // sent, at the last ping that was answered
	size         int64 // how many bytes may be in flight

	roundTrip  int64 // without a queue
	delay      int64 // of the last pong
	bestRate   int64 // the highest that a pong has shown lately, in bytes a second; 0: none has
	bestRateAt int64
	idleAt     int64 // when the link would have carried everything at that rate, in microseconds

	pingedAt       int64
	probedAt       int64
	waitingSince   int64 // the time of the last pong, or of the oldest unanswered ping if that is later
	floorAt        int64 // from when the floor may be used again
	pongsBlockedAt int64 // when pongs were last known to wait behind the client's upload, or for a slow op to end
	received       int64 // bytes from the client since its last pong

	pauses *pauses // nil until pongs have been late
	phase  phase
}

// Start turns flow control on, and reports whether it was off. The caller must then send a ping.
func (w *Window) Start(now int64) bool {
	if w.phase != off {
		return false
	}
	*w = Window{
		phase: starting, size: initialSize, roundTrip: initialRoundTrip, probedAt: now,
		sent: w.sent, pinged: w.sent, acked: w.sent,
	}
	return true
}

// Stop turns flow control off. The count of bytes goes on, so that a late pong means nothing after the next Start.
func (w *Window) Stop() { *w = Window{sent: w.sent, pinged: w.sent, acked: w.sent} }

// IsStarted reports whether Start was called last, and not Stop.
func (w *Window) IsStarted() bool { return w.phase != off }

// IsOn reports whether the client has returned a payload.
func (w *Window) IsOn() bool { return w.phase > starting }

// step returns how many bytes lie between two pings. It grows for a client that answers none.
func (w *Window) step() int64 {
	if w.phase == starting {
		return min(max(w.size, w.pinged-w.acked), maxSize) / pingsPerWindow
	}
	return w.size / pingsPerWindow
}

// target is the delay of pongs at which the window has the right size. On a long round trip it leaves room for the
// window to grow as fast as TCP's.
func (w *Window) target() int64 { return w.roundTrip + max(queueDelay, w.roundTrip*3/2) }

// Room returns how many bytes may be sent now. The last record may exceed it.
func (w *Window) Room(now int64) int {
	switch {
	case w.phase < starting:
		return math.MaxInt
	case w.isFull(now):
		return 0
	}
	return w.toNextPing()
}

// toNextPing returns how many bytes may be sent before a ping is due.
func (w *Window) toNextPing() int { return int(max(0, w.pinged+w.step()-w.sent)) }

// isFull reports whether the bytes up to the next ping must wait. They are granted all at once, because otherwise the
// steps would get ever smaller.
func (w *Window) isFull(now int64) bool {
	return w.AwaitsPong() && w.pinged-w.acked+w.step()/2 > w.limit(now)
}

// limit returns how many bytes may be in flight now.
func (w *Window) limit(now int64) int64 {
	switch {
	case w.phase == starting && now-w.probedAt >= firstPongTimeout:
		return math.MaxInt64
	case w.arePongsBlocked():
		return w.size + w.sentWhilePongsBlocked()
	case w.phase == draining || w.isOverdue(now):
		return 0
	}
	return w.size
}

// Sent counts bytes of records that were written to the connection.
func (w *Window) Sent(n int, now int64) {
	w.count(n)
	if w.IsOn() {
		w.delayFloor(int64(n), now)
		w.delayIdle(int64(n), now)
	}
}

func (w *Window) count(n int) {
	w.sent += int64(n)
	if w.phase == draining {
		w.phase = steady
	}
}

// MustPing reports whether a ping must be sent before any more records.
func (w *Window) MustPing() bool {
	return w.phase == drained || w.phase == draining && w.sent > w.pinged || w.phase >= starting && w.toNextPing() == 0
}

// ShouldPing reports whether a ping should go with the next records. Such pings notice that a link has become slower
// long before a large window is full.
func (w *Window) ShouldPing(now int64) bool {
	return w.MustPing() || w.IsOn() && w.sent-w.pinged >= minSize && now-w.pingedAt >= pingInterval
}

// AwaitsPong reports whether a ping is unanswered.
func (w *Window) AwaitsPong() bool { return w.pinged > w.acked }

// AppendPing appends the payload of a ping, which the caller must send after all records so far.
func (w *Window) AppendPing(dst []byte, now int64) []byte {
	if !w.AwaitsPong() {
		w.waitingSince = now
	}
	if w.phase == drained {
		w.phase, w.probedAt = probing, now
	}
	p := payload{sent: w.sent, time: uint32(now)}
	// A retry follows its records late, and while pongs are blocked most of them have arrived long ago.
	if w.sent > w.pinged && !w.arePongsBlocked() {
		p.inFlight = uint32(min(w.sent-w.acked, maxSize))
	}
	w.pingedBefore, w.pinged, w.pingedAt = w.pinged, w.sent, now
	return p.append(dst)
}

// Pong takes the payload of a pong, which also answers all earlier pings. It ignores a pong that says nothing new. A
// client that forges one changes only its own window.
func (w *Window) Pong(text []byte, now int64) {
	p, ok := parsePayload(text)
	if !ok && w.phase == starting {
		w.phase = unsupported
	}
	if !ok || w.phase == off || p.sent < w.acked || p.sent > w.pinged {
		return
	}
	acked, inFlight, delay := p.sent, int64(p.inFlight), int64(uint32(now)-p.time)
	endsProbe := (!w.IsOn() || w.phase == probing) && now-delay >= w.probedAt
	if !endsProbe && (acked == w.acked || !w.IsOn()) {
		return
	}
	wasFull := w.isFull(now)
	progress, silence := acked-w.acked, w.Silence(now)
	werePongsBlocked := w.arePongsBlocked() || now-delay <= w.pongsBlockedAt
	var forPauses int64
	if !werePongsBlocked {
		forPauses = w.notePause(acked, now)
	}
	w.acked, w.waitingSince, w.received = acked, now, 0

	// On a long round trip, much has been sent before the first pong, and that must not stop what is flowing.
	if !w.IsOn() && delay <= unresponsiveAfter {
		w.size = min(max(w.size, w.sent-acked), maxSize)
	}
	if endsProbe {
		w.phase = steady
		w.setRoundTrip(now - w.probedAt)
	}
	// If the client answers only the last ping, the earlier ones have waited longer.
	w.roundTrip = min(w.roundTrip, max(delay, silence))
	switch {
	case werePongsBlocked:
	case inFlight > 0:
		w.measure(inFlight, delay, now, wasFull)
	case progress > 0 && silence <= w.target(): // Only a retry was answered.
		w.measure(progress, silence, now, wasFull)
	case progress > 0: // The ping before it may have been lost, so the link need not be slow.
		w.delay = silence
	}
	w.size = max(w.size, forPauses)
	if progress > 0 && !werePongsBlocked {
		w.noteRate(max(inFlight, progress), delay, now)
	}
	w.idleAt = 0
	w.delayIdle(w.sent-w.acked, now)
	if w.acked == w.sent && (wasFull || w.phase == draining) {
		w.phase = drained
	}
}

// setRoundTrip takes the delay of a probe. That may have met a stall or a lost packet, so a much longer round trip
// counts only if the pong before was late too. The window has then shrunk for no reason.
func (w *Window) setRoundTrip(probe int64) {
	before := w.target()
	w.roundTrip = min(probe, max(w.delay, w.roundTrip*3/2), maxRoundTrip)
	w.size = min(max(w.size, w.size*w.target()/before), maxSize)
}

// measure adapts the window to a pong, which shows that the client read inFlight bytes within the delay.
func (w *Window) measure(inFlight, delay, now int64, wasFull bool) {
	target := w.target()
	wasLate := w.delay > target
	w.delay = delay
	size := min(inFlight*target/max(delay, 1), inFlight*maxGrowth, maxSize)
	switch {
	case delay <= target: // The window does not shrink, because there may have been little to send.
		w.size = max(w.size, size)
	case !wasLate && delay <= target*5/2:
		// One pong that is a little late has probably waited for a retransmission. A queue delays the next one too,
		// and until then it only must not grow.
		w.size = max(min(w.size, inFlight), minSize)
		return
	default:
		w.size = max(min(w.size, size), minSize)
	}
	if wasFull && w.needsProbe(now) {
		w.phase = draining
	}
}

// needsProbe reports whether the round trip should be measured again. With too short a one the window shrinks to its
// minimum, and with too long a one it allows a long queue. Neither matters until the window is full.
func (w *Window) needsProbe(now int64) bool {
	if w.pauses.length() > 0 {
		return false
	}
	if now-w.probedAt < min(max(roundTripsPerProbe*w.roundTrip, minProbeInterval), maxProbeInterval) {
		return false
	}
	return w.delay > max(longDelay, w.roundTrip*3/2) || w.size == minSize
}

// Delay estimates how long records take to reach the client. It is 0 without a recent measurement.
func (w *Window) Delay(now int64) int64 {
	if !w.IsOn() || !w.AwaitsPong() && now-w.waitingSince > 2*pingInterval {
		return 0
	}
	return max(w.delay, w.Silence(now))
}
