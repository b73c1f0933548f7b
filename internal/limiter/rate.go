package limiter

import (
	"maps"
	"sync"
	"time"
)

// A Rate is a rate limiter that allows a burst after a pause. It implements the generic cell rate algorithm
// (ITU-T I.371), a leaky bucket whose only state is the time at which it will be empty: eight bytes for each
// client.
type Rate struct{ empty int64 } // in nanoseconds, by the clock of the parameter now

// rateBurst is how much unused time can be saved for a burst.
const rateBurst = 2 * time.Second

// Allow returns 0 and counts cost if the rate allows it. Otherwise it returns how long to wait. now
// is in nanoseconds. A rate below 1 means no limit. A cost that is larger than the burst is allowed
// when the bucket is empty.
func (r *Rate) Allow(now int64, cost, perSecond int) (wait time.Duration) {
	if perSecond < 1 {
		return 0
	}
	full := max(r.empty, now) + int64(cost)*int64(time.Second)/int64(perSecond)
	if late := full - now - int64(rateBurst); late > 0 && r.empty > now {
		return time.Duration(min(late, r.empty-now))
	}
	r.empty = full
	return 0
}

// Charge counts a cost that already happened, and returns how long to wait before the next.
func (r *Rate) Charge(now int64, cost, perSecond int) (wait time.Duration) {
	return r.ChargeWithBurst(rateBurst, now, cost, perSecond)
}

// ChargeWithBurst is Charge with another burst. A negative cost undoes an earlier one.
func (r *Rate) ChargeWithBurst(burst time.Duration, now int64, cost, perSecond int) (wait time.Duration) {
	if perSecond < 1 {
		return 0
	}
	r.empty = max(r.empty, now) + int64(cost)*int64(time.Second)/int64(perSecond)
	return time.Duration(max(0, r.empty-now-int64(burst)))
}

// Idle reports whether the bucket is empty, so that the Rate is equivalent to a new one.
func (r *Rate) Idle(now int64) bool { return r.empty <= now }

// Rates has a Rate for each client, by key. A Rate with an empty bucket is equivalent to a new one,
// so only recently used Rates are kept.
type Rates[K comparable] struct{ of PerKey[K, Rate] }

func (rs *Rates[K]) Allow(who K, now int64, cost, perSecond int) (wait time.Duration) {
	if perSecond > 0 {
		rs.of.Use(who, func(r *Rate) bool { return r.Idle(now) }, func(r *Rate) { wait = r.Allow(now, cost, perSecond) })
	}
	return wait
}

// PerKey has a value for each key, and evicts idle values as it grows. It is safe for concurrent use.
type PerKey[K comparable, V any] struct {
	mu    sync.Mutex
	of    map[K]*V
	sweep int // at this length the idle values are removed
}

const minSweep = 1024

// Use calls f with the value of a key. If there is none, it makes a new one. An idle value must be
// equivalent to a new one.
func (e *PerKey[K, V]) Use(who K, idle func(*V) bool, f func(*V)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	v := e.of[who]
	if v == nil {
		if e.of == nil {
			e.of, e.sweep = make(map[K]*V), minSweep
		}
		if len(e.of) >= e.sweep {
			maps.DeleteFunc(e.of, func(_ K, v *V) bool { return idle(v) })
			e.sweep = max(minSweep, 2*len(e.of))
		}
		v = new(V)
		e.of[who] = v
	}
	f(v)
}
