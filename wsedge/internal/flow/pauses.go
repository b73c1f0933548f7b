package flow

// pauses detects a client that reads in batches, and works in between. Its pongs are as late as those on a slow link.
// But they then arrive all at once, which shows that the records had crossed the link long before.
type pauses struct {
	usual   int64 // the length of a pause, while the client keeps making them; otherwise 0
	endedAt int64 // of the last pause

	// These describe the last silence, which was a pause if the pongs up to batchEnd follow at once.
	silence    int64
	brokenAt   int64
	batchEnd   int64 // 0: no such pongs are awaited
	sizeBefore int64
}

// A batch of pongs takes at most this fraction of the silence before it.
const batchFraction = 16

// notePause is called for each pong, before it changes the window. It undoes the shrinking that a pause has caused, and
// reports whether it did.
func (w *Window) notePause(acked, now int64) bool {
	silence := w.Silence(now)
	// A few bytes after a large record would follow at once on any link.
	if silence > targetFor(w.roundTrip) && w.pinged-acked > (acked-w.acked)/4 {
		if w.pauses == nil {
			w.pauses = new(pauses)
		}
		p := w.pauses
		p.silence, p.brokenAt, p.batchEnd, p.sizeBefore = min(silence, maxRoundTrip), now, w.pinged, w.size
	}
	p := w.pauses
	if p == nil {
		return false
	}
	isRecent := now-p.endedAt <= 3*max(p.silence, p.usual)
	if !isRecent {
		p.usual = 0
	}
	if p.batchEnd == 0 || acked < p.batchEnd || now-p.brokenAt > p.silence/batchFraction {
		return false
	}
	// A single pause says nothing about the future, and a short one may have been a retransmission.
	if isRecent && p.silence > 2*targetFor(w.roundTrip) {
		p.usual = p.silence
	}
	p.batchEnd, p.endedAt = 0, now
	w.size = max(w.size, p.sizeBefore)
	return true
}
