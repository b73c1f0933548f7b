package fetchqueue

import "time"

const (
	// FirstWidth is a broker's width before it has answered.
	FirstWidth = 8
	// MaxWidth is the most fetches that a broker gets at a time. Each needs a connection, because a broker answers the
	// requests of one connection in turn.
	MaxWidth = 32
	// calmTime is how long the width stays as it is after an overload, so that the broker can work off its backlog.
	calmTime = time.Second
	// cautionTime is how long after an overload the width grows by one in each round trip. Otherwise it doubles.
	cautionTime = 30 * time.Second
)

// A width is how many fetches a broker gets at a time. Its times are those of mono.Now.
type width struct {
	size int
	good int // So many good answers have come since the size last changed.
	// round rises with each reduction. Fetches of an earlier round report the same overload, so they do not count.
	round                 int
	calmEnds, cautionEnds int64
}

// grow records a good answer that came while fetches waited for a place.
func (w *width) grow(now int64) {
	if now < w.calmEnds {
		return
	}
	w.good++
	if w.good >= w.size || now >= w.cautionEnds {
		w.size, w.good = min(w.size+1, MaxWidth), 0
	}
}

// halve records a sign of overload from a fetch that had started in a round.
func (w *width) halve(round int, now int64) {
	if round == w.round {
		w.reduce(w.size/2, now, calmTime)
	}
}

// reduce lowers the size to at most the given one, and keeps it from growing for some time.
func (w *width) reduce(size int, now int64, calm time.Duration) {
	w.size, w.good, w.round = max(1, min(w.size, size)), 0, w.round+1
	w.calmEnds = max(w.calmEnds, now+int64(calm))
	w.cautionEnds = w.calmEnds + int64(cautionTime)
}

// half returns the most places or permits of a total that one user, or one class of bulk reads, may hold.
func half(total int) int { return (total + 1) / 2 }
