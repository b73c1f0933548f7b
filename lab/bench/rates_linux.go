package bench

import (
	"context"
	"fmt"
	"math"
	"time"
)

const (
	// timely is the time within which 99% of the records must arrive.
	timely = 100 * time.Millisecond
	// leastDelivered is the share of a window's records that must arrive within it. Without this a producer that
	// falls behind would make any rate look timely.
	leastDelivered = 0.95
)

// highestRate finds the highest rate at which records are timely, and returns the values of its window.
func (m *measurement) highestRate(ctx context.Context, c *contender) (map[string]float64, error) {
	first := m.b.rateOf(m.s)
	if err := m.warmUp(ctx, first); err != nil {
		return nil, err
	}
	clients := m.b.clientsOf(m.s)
	var best map[string]float64
	counts := map[string]float64{} // of missing and repeated records, in all windows
	highest, err := searchRate(first, func(rate float64) (bool, error) {
		if counts["missing"] > 0 { // the server has closed clients, so no further window can hold
			return false, nil
		}
		if err := m.flow(ctx, rate, m.b.o.Warmup/4); err != nil {
			return false, err
		}
		v, err := m.costAt(ctx, c, rate, m.b.o.Duration/2)
		if err != nil {
			return false, err
		}
		ok := v["p99_ms"] <= millis(timely) && v["rate"] >= leastDelivered*rate*float64(clients)/float64(c.keys)
		m.b.o.Progress("  %.0f records/s: %.0f arrived, 99%% within %.0f ms, %.2f cores", rate, v["rate"], v["p99_ms"], v["cores"])
		if ok {
			best = v
		}
		return ok, m.drain(ctx, counts, expected(m.sent, clients, c.keys)) // the next window must not inherit a queue
	})
	if err != nil {
		return nil, err
	}
	if best == nil {
		return nil, fmt.Errorf("records are late even at %.0f a second", first/(1<<mostHalvings))
	}
	if c.cluster != nil && m.b.o.Profiles != "" {
		m.b.prof.start(m.b, m.s.Name, c.cluster.List[0].Admin, m.window())
		err = m.flow(ctx, highest, m.window())
		m.b.prof.wait()
	}
	best["timely_rate"], best["missing"], best["repeated"] = highest, counts["missing"], counts["repeated"]
	return best, err
}

const (
	// A rate rises in small steps: a server that is overwhelmed may close clients, and then fail all later windows.
	step         = 1.25
	mostSteps    = 16
	mostHalvings = 3
	// finest is the factor between the highest rate that holds and the lowest that fails, when the search ends.
	finest = 1.06
)

// searchRate returns the highest rate that holds, or 0. Each rate that it tries is higher than all that have
// held. A rate that fails gets a second window, because one stall of the machine would otherwise end the search.
func searchRate(first float64, holds func(rate float64) (bool, error)) (highest float64, err error) {
	lowestFailed := math.Inf(1)
	try := func(rate float64) {
		ok := false
		for windows := 0; windows < 2 && !ok && err == nil; windows++ {
			ok, err = holds(rate)
		}
		if ok {
			highest = rate
		} else {
			lowestFailed = rate
		}
	}
	for i := 0; highest == 0 && i <= mostHalvings; i++ {
		try(math.Ldexp(first, -i))
	}
	for i := 0; highest > 0 && math.IsInf(lowestFailed, 1) && i < mostSteps; i++ {
		try(step * highest)
	}
	for highest > 0 && !math.IsInf(lowestFailed, 1) && lowestFailed > finest*highest {
		try(math.Sqrt(highest * lowestFailed))
	}
	return highest, err
}
