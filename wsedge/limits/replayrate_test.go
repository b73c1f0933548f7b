package limits

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
)

// Replays that each read as fast as they may keep to the common rate together: no more, and no
// less.
func TestReplayRate(t *testing.T) {
	const rate, piece = 1 << 20, 10_000
	for _, ahead := range []int{1000, piece, 100_000} {
		var now time.Duration
		p := NewReplayRate(rate, func() int64 { return int64(now) })
		read := 0
		for ; now < 10*time.Second; now += time.Millisecond {
			for p.Wait() == 0 {
				p.add(ahead)
				p.add(piece - ahead)
				read += piece
			}
		}
		if most := 10*rate + rate/50 + piece; read > most || read < 10*rate-piece {
			t.Errorf("%d bytes in 10 s, want %d to %d", read, 10*rate-piece, most)
		}
		now += time.Hour
		if p.add(rate / 10); p.Wait().Round(time.Millisecond) != 80*time.Millisecond {
			t.Errorf("a tenth of a second's worth after an hour: wait %v", p.Wait())
		}
		if p.add(-rate / 20); p.Wait().Round(time.Millisecond) != 30*time.Millisecond {
			t.Errorf("half of it given back: wait %v", p.Wait())
		}
	}
}

// A replay that ends while it waits, or that has counted more than it read, leaves no debt to the
// others.
func TestReplaysThatEndOweNothing(t *testing.T) {
	p := NewReplayRate(1<<10, func() int64 { return 0 })
	reader := func() *ReplayReader { return p.Reader(func() {}) }
	unread := reader()
	owes := func() time.Duration {
		rate := p.rate // The copy can be charged without changing p.
		return rate.ChargeWithBurst(0, 0, 0, 1)
	}
	if err := unread.Before(t.Context()); err != nil || owes() == 0 {
		t.Errorf("nothing was counted before it was read: %v", err)
	}
	if unread.End(); p.rate != (limiter.Rate{}) {
		t.Fatalf("%v are owed for nothing", owes())
	}
	first := reader()
	if err := first.Before(t.Context()); err != nil {
		t.Fatal(err)
	}
	owed := owes()
	short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	for range 2 { // the second time the turn is free, but the context has ended
		second := reader()
		if err := second.Before(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a minute's worth is owed: %v", err)
		}
		second.End()
	}
	if owes() != owed || owed != minReplayAhead*time.Second>>10 {
		t.Errorf("owed %v, then %v", owed, owes())
	}
	first.Read(1 << 10)
	if owes() != time.Second {
		t.Errorf("a record of a second's worth: %v are owed", owes())
	}
	if err := first.Before(short); err == nil {
		t.Error("a replay that owes a second continues at once")
	}
	first.End()
	if owes() != time.Second {
		t.Errorf("%v are owed at the end", owes())
	}
}

// Small pieces overtake a scan, but only for as many bytes as it reads, so neither starves the other. The scan of a
// slow client has a new reader for each piece, which does not know how large that will be.
func TestSmallPiecesOvertakeAScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batch = 16 << 10
		p := NewReplayRate(1<<10, func() int64 { return 0 })
		read := func(isSparse bool, n int) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r := p.Reader(func() {})
			r.IsSparse = isSparse
			if r.Before(ctx) != nil {
				return false
			}
			r.Read(n)
			return true
		}
		if !read(false, maxReplayAhead) || read(false, maxReplayAhead) {
			t.Fatal("only the first piece of the scan is within the rate")
		}
		overtaken := 0
		for overtaken < 100 && read(true, batch) {
			overtaken++
		}
		if overtaken != (maxReplayAhead-minReplayAhead)/batch+1 {
			t.Errorf("%d small pieces have overtaken a megabyte", overtaken)
		}
	})
}
