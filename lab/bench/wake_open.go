package bench

import "time"

// This file has the scenarios wake-open-…, in which clients arrive at a fixed rate, however slow the node is.

// A bottleneck is what limits the rooms that a node opens.
type bottleneck string

const (
	byBroker bottleneck = "broker"
	byRate   bottleneck = "rate"
	byCPU    bottleneck = "cpu"
)

// A room needs about 50 fetches of 16 KiB. So each bottleneck allows a few dozen rooms a second at most, and two cores
// can generate ten times that.
const (
	narrowFetchSlots, narrowFetchDelay = 8, 10 * time.Millisecond
	narrowReplayBytes                  = 16 << 20
	// The node runs for so long in each period, on one thread.
	narrowCPUShare, narrowCPUPeriod = 10 * time.Millisecond, 50 * time.Millisecond
)

// overloads are the rates of arrival as multiples of the capacity, with the ends of their metrics' names.
var overloads = [...]struct {
	factor float64
	suffix string
}{{2.5, "_2.5"}, {10, "_10"}}

// openScenarios returns the scenarios wake-open-….
func openScenarios() []Scenario {
	scenario := func(by bottleneck, about string, link kafkaLink) Scenario {
		c := wakeCase{wakeSetup: wakeSetup{wakeLayout: wakeLayout{each: wakeRecords}}, kafkaLink: link, rooms: allRooms, bottleneck: by}
		s := wakeScenario("open-"+string(by), "2.5 and 10 times as many rooms are wanted as "+about, usualPhones, c, 0)
		s.group, s.Targets = "wake-open", nil
		for _, load := range overloads {
			s.Targets = append(s.Targets, Target{Metric: "served" + load.suffix, Bound: 0.8},
				Target{Metric: "refusal_s" + load.suffix, AtMost: true, Bound: 4})
		}
		return s
	}
	return []Scenario{
		scenario(byBroker, "the broker can serve", kafkaLink{isProxied: true, fetchDelay: narrowFetchDelay, fetchSlots: narrowFetchSlots}),
		scenario(byRate, "the rate limit allows", kafkaLink{}),
		scenario(byCPU, "the node's CPU can serve", kafkaLink{}),
	}
}
