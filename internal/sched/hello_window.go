package sched

import (
	"slices"
	"time"
)

// An answerWindow limits the TLS handshakes that are answered but not finished, as TCP's congestion window limits bytes. A
// node can answer faster than the other side finishes, if that is a gateway or a load generator with one core. If it
// answered all hellos, each handshake would take longer than its client waits, and nobody would get in.
//
// Distant clients need many open handshakes too, but theirs take no longer when there are more. So the window grows by
// one for each handshake that takes about the usual time, which doubles it in a round trip, and shrinks by one for any other.
type answerWindow struct {
	initial, growth int
	open            []time.Time   // These are the times of the answers, in order.
	usual           time.Duration // This is a moving average of the handshakes that began before the window grew.
}

// An answer is a handshake's place in the window.
type answer struct {
	at       time.Time
	isSample bool // It counts for the usual time.
	others   int  // So many were open before it.
}

// stallTime keeps clients that never finish from keeping others out: in that time, an initial window of answers is always
// allowed. No handshake that takes longer grows the window, because its client has further round trips before its timeout.
const stallTime = 2 * time.Second

// untilRoom returns how long the next answer must wait if no handshake ends.
func (w *answerWindow) untilRoom(now time.Time) time.Duration {
	if len(w.open) < w.initial+w.growth {
		return 0
	}
	return stallTime - now.Sub(w.open[len(w.open)-w.initial])
}

func (w *answerWindow) areFew(open int) bool { return open < w.initial/4 }

func (w *answerWindow) begin(now time.Time) answer {
	if w.areFew(len(w.open)) { // The next crowd may be of another kind.
		w.growth = 0
	}
	w.open = append(w.open, now)
	return answer{now, w.growth == 0, len(w.open) - 1}
}

func (w *answerWindow) end(a answer, isFinished bool, now time.Time) {
	i, _ := slices.BinarySearchFunc(w.open, a.at, time.Time.Compare)
	w.open = slices.Delete(w.open, i, i+1)
	took := now.Sub(a.at)
	// Handshakes beside few others show the round trip, so a crowd's first ones outweigh all earlier ones. The others may
	// have queued, but they count a little, or a window that never empties would never learn.
	const averagedOfFew, averagedOfMany = 16, 256
	switch {
	case isFinished && w.areFew(a.others):
		w.usual += (took - w.usual) / averagedOfFew
		return
	case isFinished && a.isSample:
		w.usual += (took - w.usual) / averagedOfMany
	}
	if isFinished && took <= min(w.usual*3/2, stallTime) {
		w.growth = min(w.growth+1, max(w.growth, 2*a.others)) // A size that was never tried says nothing.
	} else {
		w.growth = max(0, w.growth-1)
	}
}
