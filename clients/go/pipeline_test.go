package tidewire

import (
	"testing"
	"time"
)

// upload returns how many bytes are in flight at the end of an upload through a link with a round trip of 80 ms.
func upload(size, bytesPerSecond int) (inFlight int) {
	l := newPipeline(true)
	var now, linkFree time.Duration
	var flights [][2]time.Duration // Each has the times of an attempt and of its answer.
	for range 200 {
		for len(flights) == 0 || len(flights) < maxInFlight && l.fits(size) {
			linkFree = max(linkFree, now) + time.Duration(size)*time.Second/time.Duration(bytesPerSecond)
			flights = append(flights, [2]time.Duration{now, linkFree + 80*time.Millisecond})
			l.inFlight += size
		}
		inFlight, now = l.inFlight, flights[0][1]
		l.inFlight -= size
		l.acked(size, now-flights[0][0])
		flights = flights[1:]
	}
	return inFlight
}

func TestTheWindowFollowsTheLink(t *testing.T) {
	const slow, fast = 12_500, 100 << 20
	for _, c := range []struct{ size, bytesPerSecond, least, most int }{
		{100, slow, 1600, 1600}, {1000, slow, 2000, 5000}, {16 << 10, slow, 16 << 10, 16 << 10},
		{1000, fast, 16_000, 16_000}, {16 << 10, fast, maxWindow, maxWindow}, {100 << 10, fast, 200 << 10, 200 << 10},
	} {
		if got := upload(c.size, c.bytesPerSecond); got < c.least || got > c.most {
			t.Errorf("%+v: %d bytes are in flight", c, got)
		}
	}
}
