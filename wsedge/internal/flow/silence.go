package flow

// This file says what a Window does while it waits for a pong in vain. The link may be down or slow, and then more
// records would only become old in its buffers. But the client may also be working, its library may have dropped the
// ping or kept the pong, or the pong may be behind an upload, and then the link is idle. Nothing tells these apart, so
// the Window sends less, but never nothing:
//
//   - The ping is retried.
//   - After two seconds the client counts as unresponsive. A full window then still lets about minSize bytes through
//     each second, which is called the floor. That keeps a small list current, and adds little to a slow link's queue.
//   - The caller then also stops holding back records that it cannot skip.
//
// If the caller knows why pongs cannot arrive, the connection continues at its last rate instead. See Obstructed.

const (
	// unresponsiveAfter is longer than most stalls of a link that loses packets.
	unresponsiveAfter = 2000
	retryMargin       = 50
	maxRetryInterval  = 10_000
	maxFloorWait      = 30_000
	// uploadBytes is how much a client must have sent since its last pong for the next one to be behind an upload.
	uploadBytes = 2 << 10
)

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

// IsUnresponsive reports whether pongs have been missing for so long that the window says nothing about the link. The
// caller may then send up to ToNextPing bytes of records that must be delivered anyway, although there is no Room.
func (w *Window) IsUnresponsive(now int64) bool {
	return w.IsOn() && w.Silence(now) > unresponsiveAfter
}

// retryInterval is the time between two retries of a ping, and between two uses of the floor. It grows with the
// silence, so that a phone in a tunnel finds few old records afterwards.
func (w *Window) retryInterval(now int64) int64 {
	return min(max(pingInterval, w.Silence(now)/4), maxRetryInterval)
}

// isFloorOpen reports whether minSize bytes may be sent although the window is full.
func (w *Window) isFloorOpen(now int64) bool {
	if w.phase == draining && w.Silence(now) < min(w.delay*3/2, maxRoundTrip) {
		return false // The queue that is to be drained may delay each pong as much as the last one.
	}
	return w.IsUnresponsive(now) && now >= w.floorAt
}

// closeFloor delays the next use of the floor by the time that n bytes need. A large record counts at two thirds of the
// window's rate, so that its pong comes first on a link that is merely slow.
func (w *Window) closeFloor(n, now int64) {
	wait := min(n, minSize) * w.retryInterval(now) / minSize
	if n > minSize {
		wait += (n - minSize) * w.target() * 3 / 2 / w.size
	}
	w.floorAt = now + min(wait, maxFloorWait)
}

// ShouldRetry is called while records wait for Room. It reports whether the caller must send another ping, and then a
// data frame. Some libraries drop a ping while a pong is unsent (libwebsockets), and some send a pong only when they
// return the next data frame (libcurl). For the latter, the first retry comes as soon as the pong is due, if no other
// ping is unanswered.
func (w *Window) ShouldRetry(now int64) bool {
	if !w.IsOn() || !w.AwaitsPong() {
		return false
	}
	waited := now - max(w.pingedAt, w.waitingSince)
	return waited >= w.retryInterval(now) || w.acked == w.pingedBefore && now-w.pingedAt > w.roundTrip+retryMargin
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
	if w.Silence(now) >= w.target() {
		w.obstructedAt = now
	}
}

func (w *Window) isObstructed() bool { return w.obstructedAt > w.waitingSince }

// sentWhileObstructed returns how many bytes the link is assumed to have carried since the last pong. The rate is a
// little below the last one, so that an error in it builds no queue.
func (w *Window) sentWhileObstructed() int64 {
	return w.size * (w.obstructedAt - w.waitingSince) / w.target() * 7 / 8
}
