package flow

// pauses detects a client that reads in batches, and works in between. Its pongs are as late as those on a slow link.
// But they then arrive all at once, which shows that the records had crossed the link long before.
//
// A retransmission looks the same. So only repeated pauses count, and any other late pong shrinks the window again.
type pauses struct {
	typicalLength int64 // how long the client's repeated pauses last; 0 if it makes none
	endedAt       int64 // when the last pause ended

	// These describe the last silence, which was a pause if the pongs up to batchEnd follow at once.
	silence  int64
	brokenAt int64
	batchEnd int64 // 0: no such pongs are awaited
	needed   int64 // the size of a window that the next pause would not fill
}

const (
	// A batch of pongs takes at most this fraction of the silence before it.
	batchFraction = 16
	maxPause      = 60_000
)

// length returns for how long the client usually reads nothing, or 0.
func (p *pauses) length() int64 {
	if p == nil {
		return 0
	}
	return p.typicalLength
}

// notePause is called for each pong, before it changes the window. If the pong ends one of the client's usual pauses,
// it returns the size that the window needs for them, and otherwise 0.
func (w *Window) notePause(acked, now int64) (size int64) {
	silence := w.Silence(now)
	// A few bytes after a large record would follow at once on any link, so they only confirm known pauses.
	if silence > w.target() && (w.pinged-acked > (acked-w.acked)/4 || w.pauses.length() > 0) {
		if w.pauses == nil {
			w.pauses = new(pauses)
		}
		p := w.pauses
		p.silence, p.brokenAt, p.batchEnd = min(silence, maxPause), now, w.pinged
		p.needed = min((w.sent-w.acked)*pingsPerWindow, maxSize)
	}
	p := w.pauses
	if p == nil {
		return 0
	}
	isRecent := now-p.endedAt <= 2*max(p.silence, p.typicalLength)+pingInterval
	if !isRecent {
		p.typicalLength = 0
	}
	if p.batchEnd == 0 || acked < p.batchEnd || now-p.brokenAt > p.silence/batchFraction {
		return 0
	}
	p.batchEnd, p.endedAt = 0, now
	if !isRecent || p.typicalLength == 0 && p.silence <= 2*w.target() {
		return 0
	}
	p.typicalLength = max(p.silence, p.typicalLength*7/8)
	return p.needed
}
