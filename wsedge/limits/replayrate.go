package limits

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
)

// A ReplayRate limits how many bytes a second all replays of a server read from Kafka. Decoding
// what a broker sends at once takes milliseconds, in which live records wait. A client that
// repeatedly resumes from an old position causes nothing but that. Replays read one piece each, in
// the order in which they ask. The small pieces of sparse readers may overtake, for as many bytes as scans have just
// read, because a reader of one key would otherwise wait for some megabytes of a scan before each of its batches.
//
// Rejected: fewer replays at the same time, and smaller pieces. Both read as much in a second, and
// need as many milliseconds.
type ReplayRate struct {
	perSecond int
	clock     func() int64  // returns the time, like mono.Now
	turn      chan struct{} // one slot: its holder waits for the rate, the others for the slot

	mu   sync.Mutex
	rate limiter.Rate
	// spare is how many more bytes may overtake.
	spare int
}

const (
	// replayBurst is how much unused time can be saved.
	replayBurst = 20 * time.Millisecond
	// Before a piece is read, it counts with the size of the previous one, within these limits, in
	// bytes. So replays that start together do not read at the same moment. The difference is
	// corrected after the piece was read.
	minReplayAhead, maxReplayAhead = 64 << 10, 1 << 20
	// maxOvertaking is the size of the largest piece that may overtake.
	maxOvertaking = 256 << 10
	// limitedAfter is how long a replay must wait before that counts as a limit that was reached:
	// short waits are normal.
	limitedAfter = 100 * time.Millisecond
)

// NewReplayRate makes a ReplayRate with this many bytes in a second. Below 1 there is no limit.
// clock is mono.Now, except in tests.
func NewReplayRate(perSecond int, clock func() int64) *ReplayRate {
	return &ReplayRate{perSecond: perSecond, clock: clock, turn: make(chan struct{}, 1)}
}

// add counts n bytes as read, and returns how long to wait before more. A negative n is given back.
func (p *ReplayRate) add(n int) (wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rate.ChargeWithBurst(replayBurst, p.clock(), n, p.perSecond)
}

// Wait returns how long nothing more may be read.
func (p *ReplayRate) Wait() time.Duration { return p.add(0) }

// reserve waits until the rate allows more, then counts n bytes as read. If ctx ends first, it
// returns ctx's error and counts nothing.
func (p *ReplayRate) reserve(ctx context.Context, n int) error {
	turn := limiter.Permit{Of: p.turn}
	if err := turn.Acquire(ctx); err != nil {
		return err
	}
	defer turn.Release()
	for left := p.Wait(); left > 0; left = p.Wait() { // may get shorter when others give bytes back
		if mono.Sleep(ctx, min(left, replayBurst)) != nil {
			return ctx.Err()
		}
	}
	p.add(n)
	return nil
}

// addSpare lets n more bytes overtake. A pause saves no more of them than one piece of a scan has.
func (p *ReplayRate) addSpare(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spare = min(p.spare+n, maxReplayAhead)
}

// overtakes reports whether a piece may be read without waiting, and takes its bytes from those that may.
func (p *ReplayRate) overtakes(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n > min(p.spare, maxOvertaking) {
		return false
	}
	p.spare -= n
	return true
}

// A ReplayReader counts what one replay reads. It belongs to one goroutine, which must call End.
type ReplayReader struct {
	// IsSparse is set for a replay that fetches only the batches of its keys.
	IsSparse bool

	rate         *ReplayRate
	limited      func() // called after a long wait
	expected     int
	ahead        int // counted, but not read yet
	hasOvertaken bool
}

// Reader returns the reader for a new replay. limited is called whenever it had to wait for long.
func (p *ReplayRate) Reader(limited func()) *ReplayReader {
	return &ReplayReader{rate: p, limited: limited}
}

// Before must be called before a piece is read. If ctx ends first, it returns ctx's error.
func (r *ReplayReader) Before(ctx context.Context) error {
	p := r.rate
	if p.perSecond < 1 {
		return ctx.Err()
	}
	r.End()
	n := min(max(r.expected, minReplayAhead), maxReplayAhead)
	begun := p.clock()
	r.hasOvertaken = r.IsSparse && ctx.Err() == nil && p.overtakes(n)
	if r.hasOvertaken {
		p.add(n)
	} else if err := p.reserve(ctx, n); err != nil {
		return err
	}
	if r.ahead = n; p.clock()-begun > int64(limitedAfter) {
		r.limited()
	}
	return nil
}

// Read counts a piece of n bytes that was read.
func (r *ReplayReader) Read(n int) {
	if r.rate.perSecond > 0 {
		r.expected = n
		r.rate.add(r.expected - r.ahead)
		if r.hasOvertaken {
			r.rate.addSpare(r.ahead - n)
		} else if !r.IsSparse {
			r.rate.addSpare(n)
		}
		r.ahead = 0
	}
}

// End gives back what was counted but not read.
func (r *ReplayReader) End() {
	if r.ahead > 0 {
		r.rate.add(-r.ahead)
		r.ahead = 0
	}
}
