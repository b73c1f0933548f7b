// Package flow is the flow control of a WebSocket. It limits the bytes of records in flight to what the client
// reads in a round trip and about half a second. A backlog then waits in the node, where a list can skip it and
// answers can overtake it, and not in the buffers of the kernel, a proxy or a mobile network.
//
// A socket does not show what a proxy has buffered, so the acknowledgements are pongs. RFC 6455 makes each client
// return the payload of a ping, which it can only do after it has read everything before that ping.
//
// The package has no clock and no lock. All times are monotonic milliseconds.
package flow

import (
	"encoding/binary"
	"math"
)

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

	// uploadBytes is how much a client must have sent since its last pong for the next one to be behind an upload.
	uploadBytes = 2 << 10
)

// PayloadSize is the length of a ping's payload. It has the bytes sent before the ping, the bytes in flight, and the
// time, so that a Window need not remember its pings.
const PayloadSize = 16

// A phase says how far the measurement of the round trip is. A probe is a ping with nothing in flight before it: only
// its delay tells a long round trip, or a runtime that answers late, from a queue.
type phase uint8

const (
	off         phase = iota // Start has not been called.
	unsupported              // A pong without the payload came first. Only one with it leads to steady.
	starting                 // The first probe is unanswered. Its pong leads to steady.
	steady                   // No probe is under way. A pong may lead to draining or drained.
	draining                 // Nothing is sent until all is acknowledged, which leads to drained.
	drained                  // The next ping is a probe, and leads to probing.
	probing                  // A probe is unanswered. Its pong leads to steady.
)

// A Window decides how many bytes a connection may send, and when it pings. The zero value limits nothing.
//
// Invariants:
//  1. acked <= pinged <= sent.
//  2. Room is 0 only if a ping is due, or if an unanswered one follows everything that was sent.
type Window struct {
	sent   int64 // bytes of records
	pinged int64 // sent, at the last ping
	acked  int64 // sent, at the last ping that was answered
	size   int64 // how many bytes may be in flight

	roundTrip int64 // without a queue
	delay     int64 // of the last pong

	pingedAt     int64
	probedAt     int64
	waitingSince int64 // the time of the last pong, or of the oldest unanswered ping if that is later
	obstructedAt int64 // see Obstructed
	received     int64 // bytes from the client since its last pong

	pauses *pauses // nil until pongs have been late
	phase  phase
}

// Start turns flow control on, and reports whether it was off. The caller must then send a ping.
func (w *Window) Start(now int64) bool {
	if w.phase != off {
		return false
	}
	*w = Window{phase: starting, size: initialSize, roundTrip: initialRoundTrip, probedAt: now}
	return true
}

// IsOn reports whether the client has returned a payload.
func (w *Window) IsOn() bool { return w.phase > starting }

// step returns how many bytes lie between two pings. It grows for a client that answers none.
func (w *Window) step() int64 {
	if w.phase == starting {
		return min(max(w.size, w.pinged), maxSize) / pingsPerWindow
	}
	return w.size / pingsPerWindow
}

// target is the delay of pongs at which the window has the right size. On a long round trip it leaves room for the
// window to grow as fast as TCP's.
func (w *Window) target() int64 { return w.roundTrip + max(queueDelay, w.roundTrip*3/2) }

// Room returns how many bytes may be sent before the next ping. The last record may exceed it.
func (w *Window) Room(now int64) int {
	if w.phase < starting {
		return math.MaxInt
	}
	// Room is granted for all bytes between two pings at once. Otherwise the steps would get ever smaller.
	step := w.step()
	if w.sent == w.pinged && w.sent > w.acked && w.sent-w.acked+step/2 > w.limit(now) {
		return 0
	}
	return int(max(0, w.pinged+step-w.sent))
}

// limit returns how many bytes may be in flight now.
func (w *Window) limit(now int64) int64 {
	switch {
	case w.phase == starting && now-w.probedAt >= firstPongTimeout:
		return math.MaxInt64
	case w.obstructedAt > w.waitingSince:
		// The rate is a little below the last one, so that an error in it builds no queue.
		return w.size + w.size*(w.obstructedAt-w.waitingSince)/w.target()*7/8
	case w.phase == draining || w.isOverdue(now):
		return 0
	}
	return w.size
}

// Sent counts bytes of records that were written to the connection.
func (w *Window) Sent(n int) { w.sent += int64(n) }

// MustPing reports whether a ping must be sent before any more records.
func (w *Window) MustPing() bool {
	return w.phase == drained || w.phase >= starting && w.sent-w.pinged >= w.step()
}

// ShouldPing reports whether a ping should go with the next records. Such pings notice that a link has become slower
// long before a large window is full.
func (w *Window) ShouldPing(now int64) bool {
	if w.sent > w.pinged && w.limit(now) == 0 { // The ping withdraws the room that was granted.
		return w.phase >= starting
	}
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
	w.pinged, w.pingedAt = w.sent, now
	inFlight := min(w.sent-w.acked, maxSize)
	if w.obstructedAt > w.waitingSince { // Most of it has arrived long ago, so this ping measures no rate.
		inFlight = 0
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(w.sent))
	dst = binary.BigEndian.AppendUint32(dst, uint32(inFlight))
	return binary.BigEndian.AppendUint32(dst, uint32(now))
}

// Pong takes the payload of a pong, which also answers all earlier pings. It ignores a payload that no unanswered
// ping can have had. A client that forges one changes only its own window.
func (w *Window) Pong(payload []byte, now int64) {
	if len(payload) != PayloadSize && w.phase == starting {
		w.phase = unsupported
	}
	if len(payload) != PayloadSize || w.phase == off {
		return
	}
	acked := int64(binary.BigEndian.Uint64(payload))
	inFlight := int64(binary.BigEndian.Uint32(payload[8:]))
	delay := int64(uint32(now) - binary.BigEndian.Uint32(payload[12:]))
	if acked < w.acked || acked > w.pinged {
		return
	}
	wasFull := w.sent == w.pinged && w.Room(now) == 0
	silence := w.Silence(now)
	wasObstructed := now-delay <= w.obstructedAt
	var forPauses int64
	if !wasObstructed {
		forPauses = w.notePause(acked, now)
	}
	w.acked, w.waitingSince, w.received = acked, now, 0

	if !w.IsOn() || w.phase == probing {
		w.phase = steady
		w.setRoundTrip(now - w.probedAt)
	}
	// If the client answers only the last ping, the earlier ones have waited longer.
	w.roundTrip = min(w.roundTrip, max(delay, silence))
	if inFlight > 0 && !wasObstructed {
		w.measure(inFlight, delay, now)
	}
	w.size = max(w.size, forPauses)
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
func (w *Window) measure(inFlight, delay, now int64) {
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
	if w.needsProbe(now) {
		w.phase = draining
	}
}

// needsProbe reports whether the round trip should be measured again. With too short a one the window shrinks to its
// minimum, and with too long a one it allows a long queue.
func (w *Window) needsProbe(now int64) bool {
	if w.pauses.length() > 0 {
		return false
	}
	if now-w.probedAt < min(max(roundTripsPerProbe*w.roundTrip, minProbeInterval), maxProbeInterval) {
		return false
	}
	return w.delay > max(longDelay, w.roundTrip*3/2) || w.size == minSize
}

// Received counts bytes from the client, behind which its pongs may be waiting.
func (w *Window) Received(n int, now int64) {
	w.received += int64(n)
	if w.received >= uploadBytes {
		w.Obstructed(now)
	}
}

// Obstructed reports that pongs cannot arrive now, for a reason that says nothing about the downlink. While the caller
// keeps reporting that, the connection continues at its last rate.
func (w *Window) Obstructed(now int64) {
	if !w.AwaitsPong() || now-w.waitingSince < w.target() {
		return
	}
	// If the client has not read what it got during the last obstruction, that rate was too high.
	if w.obstructedAt > w.waitingSince || w.pinged-w.acked <= 2*w.size {
		w.obstructedAt = now
	}
}

// Silence returns for how long a pong has been awaited in vain.
func (w *Window) Silence(now int64) int64 {
	if !w.AwaitsPong() {
		return 0
	}
	return now - w.waitingSince
}

// isOverdue reports whether the client has stopped reading, or its link has become much slower.
func (w *Window) isOverdue(now int64) bool {
	return w.Silence(now) > (w.target()+w.pauses.length())*3/2
}

// Delay estimates how long records take to reach the client. It is 0 without a recent measurement.
func (w *Window) Delay(now int64) int64 {
	if !w.IsOn() || !w.AwaitsPong() && now-w.waitingSince > 2*pingInterval {
		return 0
	}
	return max(w.delay, w.Silence(now))
}
