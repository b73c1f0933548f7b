package kafkaio

import (
	"math"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// quotaSeconds is for how long Kafka averages a client's use, by default.
	quotaSeconds = 11
	// minFetchRate keeps replays going after a throttle that they have not caused, as when the feed catches up, and
	// after a large fetch at a low rate.
	minFetchRate = 1.0
	// After a throttle, replays go on at throttledShare of their rate. That doubles within growthTime, and ever faster
	// after it. So they stay just below a lasting quota for most of the time, and soon notice that it has been lifted.
	throttledShare = 0.75
	growthTime     = 90 * time.Second
	// reliefMargin allows for Kafka's seconds, which begin at other moments than the pacer's.
	reliefMargin = 2 * time.Second
)

// A fetchPacer spaces the replays' fetches from one broker after it has throttled one of them. Replays share Kafka's
// quota with the live feed, which the broker throttles too while the quota is exceeded. So a throttle pauses all
// replays. They go on below the rate that the broker has lately served, but only when some of that has left its
// average. That limit then grows again.
//
// A throttle does not say whether the quota is of bytes or of request time, so a fetch must be within only one of the
// two rates, of fetches and of bytes. If the other one matters, the next throttle comes soon, and corrects that.
type fetchPacer struct {
	mu       sync.Mutex
	served   [quotaSeconds]servedSecond
	pauseEnd time.Time // The last throttle ends then.
	reliefAt time.Time // What has caused that throttle begins to leave Kafka's average then.
	latest   time.Time // The next fetch may start then, whatever the rates say.
	// Each fetch counts towards both rates. If it counted only towards the cheaper one, a mix would exceed both.
	fetches, bytes pacedRate
	overrun        int // This is the size of the last answer that exceeded its limit, because a batch comes whole.
}

// A pacedRate allows an amount of fetches or bytes.
type pacedRate struct {
	perSecond float64   // This holds at pauseEnd. It is 0 before the first throttle.
	next      time.Time // The rate allows the next fetch then.
}

// charge counts an amount, of which it allows more with the time since pauseEnd.
func (r *pacedRate) charge(amount int, now, pauseEnd time.Time) {
	if r.perSecond == 0 {
		return
	}
	if r.next.Before(now) {
		r.next = now
	}
	growth := max(0, float64(now.Sub(pauseEnd))/float64(growthTime))
	rate := r.perSecond * math.Exp2(growth*growth)
	r.next = r.next.Add(time.Duration(float64(amount) / rate * float64(time.Second)))
}

// A servedSecond counts the fetches that were answered in one second of mono.Milliseconds.
type servedSecond struct{ second, fetches, bytes int64 }

// A pacedFetch is a fetch that may start.
type pacedFetch struct {
	maxBytes int
	expected int // The pacer has counted so many bytes for it.
}

// tryStart returns how long the next fetch must still wait. If that is not positive, the fetch counts as started.
func (p *fetchPacer) tryStart(maxBytes int) (pacedFetch, time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, f := time.Now(), pacedFetch{maxBytes, max(maxBytes, p.overrun)}
	left := min(p.fetches.next.Sub(now), p.bytes.next.Sub(now), p.latest.Sub(now))
	if left <= 0 {
		p.latest = now.Add(time.Second / minFetchRate)
		p.fetches.charge(1, now, p.pauseEnd)
		p.bytes.charge(f.expected, now, p.pauseEnd)
	}
	return f, left
}

// answered records the size of a fetch's answer and its throttle time, which is 0 within the quota.
func (p *fetchPacer) answered(f pacedFetch, bytes int, throttle time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, second := time.Now(), mono.Milliseconds()/1000
	if throttle <= 0 {
		count := &p.served[uint64(second)%quotaSeconds]
		if count.second != second {
			*count = servedSecond{second: second}
		}
		count.fetches++
		count.bytes += int64(bytes)
		if bytes > f.maxBytes {
			p.overrun = bytes
		}
		if now.After(p.pauseEnd) { // A correction must not shorten the pause.
			p.bytes.charge(bytes-f.expected, now, p.pauseEnd)
		}
		return
	}
	// Until the relief, further throttles report the same excess, so they only extend the pause.
	if !now.Before(p.pauseEnd) && now.After(p.reliefAt.Add(reliefMargin)) {
		var fetches, bytes int64
		for _, count := range p.served {
			if second-count.second < quotaSeconds {
				fetches, bytes = fetches+count.fetches, bytes+count.bytes
			}
		}
		p.fetches.perSecond = max(minFetchRate, float64(fetches)/quotaSeconds*throttledShare)
		p.bytes.perSecond = max(1, float64(bytes)/quotaSeconds*throttledShare)
		p.reliefAt = now.Add(p.untilRelief(fetches, bytes))
	}
	if end := now.Add(throttle); end.After(p.pauseEnd) {
		p.pauseEnd, p.latest = end, end
		if p.reliefAt.After(end) {
			end = p.reliefAt
		}
		p.fetches.next, p.bytes.next = end, end
	}
}

// untilRelief returns how long it takes until a tenth of the served fetches and bytes have left Kafka's average. A
// burst can use up the quota of ten seconds in one. Until it has left, even slow replays would take the little that the
// feed needs. The caller holds mu.
func (p *fetchPacer) untilRelief(fetches, bytes int64) time.Duration {
	now := mono.Milliseconds()
	var gone servedSecond
	second := now/1000 - quotaSeconds
	for second < now/1000 && (gone.fetches < fetches/10 || gone.bytes < bytes/10) {
		second++
		if count := p.served[uint64(second)%quotaSeconds]; count.second == second {
			gone.fetches, gone.bytes = gone.fetches+count.fetches, gone.bytes+count.bytes
		}
	}
	return time.Duration((second+quotaSeconds)*1000-now) * time.Millisecond
}
