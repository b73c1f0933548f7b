package flow

// This file says what a Window does while it waits for a pong in vain. The link may be down or slow, and then more
// records would only become old in its buffers. But the client may also be working, its library may have dropped the
// ping or kept the pong, or the pong may be behind an upload, and then the link is idle. Nothing tells these apart, so
// the Window sends less, but never nothing:
//
//   - The ping is retried.
//   - After two seconds the client counts as unresponsive. Its lists then get about minSize bytes each second, which is
//     called the floor. That keeps a small list current, and adds little to a slow link's queue.
//   - Records that cannot be skipped then bypass the window, at the highest rate that the link has shown lately. Time
//     that an idle link loses is never made up for them, while a slow link gets no more than the silence would have carried.
//
// If the caller knows why pongs cannot arrive, the connection continues at its last rate instead. See NotePongsBlocked.

const (
	// unresponsiveAfter is longer than most stalls of a link that loses packets.
	unresponsiveAfter = 2000
	// retryMargin is by how much a pong may exceed the round trip before the first retry.
	retryMargin      = 50
	maxRetryInterval = 10_000
	// maxWait limits how long a large record delays the floor or the bypass.
	maxWait = 30_000
	// bestRateLife is for how long the highest measured rate counts.
	bestRateLife = 30_000
	// bypassSlack is how far the bypass may be ahead of its rate, since the caller looks only from time to time.
	bypassSlack = 200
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

// IsUnresponsive reports whether pongs have been missing for so long that the window says nothing about the link.
func (w *Window) IsUnresponsive(now int64) bool {
	return w.IsOn() && w.Silence(now) > unresponsiveAfter
}

// retryInterval is the time between two retries of a ping, and between two uses of the floor. It grows with the
// silence, so that a phone in a tunnel finds few old records afterwards.
func (w *Window) retryInterval(now int64) int64 {
	return min(max(pingInterval, w.Silence(now)/4), maxRetryInterval)
}

// FloorRoom returns how many bytes of lists may be sent although there is no Room. The caller reports them with SentOnFloor.
func (w *Window) FloorRoom(now int64) int {
	// The queue that is to be drained may delay each pong as much as the last one.
	mayBeDraining := w.phase == draining && w.Silence(now) < min(w.delay*3/2, maxRoundTrip)
	if !w.IsUnresponsive(now) || mayBeDraining || now < w.floorAt {
		return 0
	}
	return minSize
}

// SentOnFloor is Sent for the bytes that FloorRoom has allowed.
func (w *Window) SentOnFloor(n int, now int64) {
	w.count(n)
	w.delayFloor(int64(n), now)
}

// delayFloor delays the next use of the floor by the time that n bytes need. A large record counts at two thirds of the
// window's rate, so that its pong comes first on a link that is merely slow.
func (w *Window) delayFloor(n, now int64) {
	wait := min(n, minSize) * w.retryInterval(now) / minSize
	if n > minSize {
		wait += (n - minSize) * w.target() * 3 / 2 / w.size
	}
	w.floorAt = now + min(wait, maxWait)
}

// BypassRoom returns how many bytes of records that cannot be skipped may be sent although there is no Room. The caller
// reports them with SentInBypass.
func (w *Window) BypassRoom(now int64) int {
	if !w.IsUnresponsive(now) || now+bypassSlack < w.idleAt/1000 {
		return 0
	}
	return w.toNextPing()
}

// SentInBypass is Sent for the bytes that BypassRoom has allowed.
func (w *Window) SentInBypass(n int, now int64) {
	w.count(n)
	w.delayIdle(int64(n), now)
}

// delayIdle adds the time that n bytes need at a little less than the best rate, so that an error in it builds no queue.
func (w *Window) delayIdle(n, now int64) {
	rate := w.bestRate
	if rate == 0 {
		rate = w.size * 1000 / w.target()
	}
	w.idleAt = min(max(w.idleAt, now*1000)+n*1000_000/max(1, rate*7/8), (now+maxWait)*1000)
}

// noteRate takes a pong's proof that the client read n bytes within the delay.
func (w *Window) noteRate(n, delay, now int64) {
	if rate := n * 1000 / max(delay, 1); rate >= w.bestRate || now-w.bestRateAt > bestRateLife {
		w.bestRate, w.bestRateAt = rate, now
	}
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
		w.NotePongsBlocked(now)
	}
}

// NotePongsBlocked records that pongs cannot arrive now, because the client is uploading or the session's reader is
// busy with an op. That says nothing about the downlink, so the connection continues at its last rate while the caller
// keeps calling this.
func (w *Window) NotePongsBlocked(now int64) {
	if w.Silence(now) >= w.target() {
		w.pongsBlockedAt = now
	}
}

func (w *Window) arePongsBlocked() bool { return w.pongsBlockedAt > w.waitingSince }

// sentWhilePongsBlocked returns how many bytes the link is assumed to have carried since the last pong. The
// last rate was one window in each target delay. This takes 7/8 of it, so that an error in it builds no queue.
func (w *Window) sentWhilePongsBlocked() int64 {
	return w.size * (w.pongsBlockedAt - w.waitingSince) / w.target() * 7 / 8
}
