package bench

import (
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	wakePartitions = 12
	wakeRecords    = 20 // A phone has missed so many records, unless its key is dense.
	usualPhones    = 16
	roomLast       = 50 // A room opens with so many records.
	roomRecords    = 60 // A room has more records than it opens with, so that a node can send the wrong ones.
	popularRooms   = 100
	allRooms       = math.MaxInt
)

// A wakeLayout says which records a topic of the scenarios wake-… has.
type wakeLayout struct {
	each     int  // Each phone has so many records. Zero means that its key fills a partition.
	isShort  bool // The topic has only three tenths of Options.Records, and no rooms.
	isSpread bool // Each record has a key of its own below the phone's name, so a phone's records are in all partitions.
}

// A wakeSetup says what the nodes read. Scenarios with the same setup share the nodes' data.
type wakeSetup struct {
	wakeLayout
	isMapped bool // Phones subscribe through a mapping.
	isCached bool // The cache keeps all records, so no phone needs Kafka.
}

// A kafkaLink says what is between the nodes and Kafka.
type kafkaLink struct {
	isProxied  bool          // The nodes reach Kafka through a fetchProxy, which the other fields need.
	roundTrip  time.Duration // Connecting and each request take so much longer, and these delays overlap.
	fetchDelay time.Duration // Each fetch holds up its connection for so long, as with tiered storage.
	fetchSlots int           // The brokers together spend that delay on so many fetches at once. Zero means on any number.
	isSecure   bool          // The nodes use TLS and SCRAM.
}

// A wakeCase is what one of the scenarios wake-… measures. Scenario.Clients is the number of phones at a time.
type wakeCase struct {
	wakeSetup
	kafkaLink
	rooms     int  // The phones open one of so many rooms. If it is zero, they resume.
	isIntake  bool // No phone comes: the scenario measures how the nodes read the topic.
	hasLone   bool // Lone phones come first.
	hasReader bool // Another client reads the whole topic beside the lone phones.
	isOnEdge  bool

	bottleneck bottleneck // It is empty unless clients arrive at a fixed rate.
}

// suitsCentrifugo reports whether the nodes do what Centrifugo does: they keep the history of single keys in memory.
func (c wakeCase) suitsCentrifugo() bool { return c.isCached }

// sharesProcesses reports whether the nodes of one case can serve the other without a restart.
func (c wakeCase) sharesProcesses(other wakeCase) bool {
	return c.wakeSetup == other.wakeSetup && c.kafkaLink == other.kafkaLink && c.isOnEdge == other.isOnEdge &&
		c.isIntake == other.isIntake && c.bottleneck == other.bottleneck
}

func (c wakeCase) withoutLone() wakeCase {
	c.hasLone = false
	return c
}

// baseline returns the build to which the case's targets refer. Dense crowds were fastest before the key index.
func (c wakeCase) baseline() string {
	if c.isShort {
		return ServerOld
	}
	return ServerPrevious
}

// rateMetric returns the name of the figure of a crowd.
func (c wakeCase) rateMetric() string {
	if c.rooms > 0 {
		return "rooms_s"
	}
	return "phones_s"
}

// wakeScenario returns one of the scenarios wake-…. Its bound is the least rate of its crowd, or without one the
// longest wait of a lone phone, each as a ratio to the baseline. A bound of zero is no target.
func wakeScenario(name, about string, phones int, c wakeCase, bound float64, targets ...Target) Scenario {
	switch {
	case bound == 0:
	case phones == 0:
		targets = append(targets, Target{Metric: "lone_ms", Over: c.baseline(), AtMost: true, Bound: bound})
	default:
		targets = append(targets, Target{Metric: c.rateMetric(), Over: c.baseline(), Bound: bound})
	}
	if c.rooms > 0 {
		targets = append(targets, Target{Metric: "rooms_failed", AtMost: true})
	}
	if !c.isIntake {
		targets = append(targets, Target{Metric: "peak_mb", Over: c.baseline(), AtMost: true, Bound: 1.5})
	}
	return Scenario{
		Name: "wake-" + name, group: "wake", About: about + "; only on request", Clients: phones, Targets: targets,
		kind: kindWake, wake: c, LocalOnly: true, together: true, forms: []string{ServerTidewire},
	}
}

// loneAndCrowds returns the scenarios of a lone phone or room, and of 16 and 200 at a time, with a bound for each.
func loneAndCrowds(name, where string, c wakeCase, bounds [3]float64) []Scenario {
	one, many := "a lone phone resumes", "phones at a time resume"
	if c.rooms > 0 {
		one, many = "a lone room opens", "different rooms at a time open"
	}
	lone := c
	lone.hasLone = true
	return []Scenario{
		wakeScenario(name+"-lone", one+where, 0, lone, bounds[0]),
		wakeScenario(name+"-16", "16 "+many+where, usualPhones, c, bounds[1]),
		wakeScenario(name+"-200", "200 "+many+where, 200, c, bounds[2]),
	}
}

// wakeScenarios returns the scenarios wake-….
func wakeScenarios() []Scenario {
	usual := wakeSetup{wakeLayout: wakeLayout{each: wakeRecords}}
	spread := wakeLayout{each: wakeRecords, isSpread: true}
	crowd := func(phones int, targets ...Target) Scenario {
		about := thousands(int64(phones)) + " phones at a time resume, and get their 20 records from Kafka"
		return wakeScenario(fmt.Sprint(phones), about, phones, wakeCase{wakeSetup: usual}, 1, targets...)
	}
	asUsual := Target{Metric: "phones_ratio", Bound: 0.6}
	proxied := func(name, about string, layout wakeLayout, delay time.Duration, bound float64) Scenario {
		c := wakeCase{wakeSetup: wakeSetup{wakeLayout: layout}, hasLone: true}
		c.kafkaLink = kafkaLink{isProxied: true, fetchDelay: delay}
		return wakeScenario(name, "a lone phone, and 200 at a time: "+about, 200, c, bound,
			Target{Metric: "lone_ms", Over: c.baseline(), AtMost: true, Bound: 1})
	}
	const away = ", with Kafka 2 ms away"
	near := wakeCase{wakeSetup: usual, kafkaLink: kafkaLink{isProxied: true, roundTrip: 2 * time.Millisecond}}
	cached := wakeSetup{wakeLayout: usual.wakeLayout, isCached: true}
	popular, secure, edge, mapped := near, near, near, near
	popular.rooms, secure.isSecure, edge.isOnEdge = popularRooms, true, true
	mapped.wakeSetup = wakeSetup{wakeLayout: spread, isMapped: true}
	withRooms := func(c wakeCase) wakeCase {
		c.rooms = allRooms
		return c
	}
	variant := func(name, where string, c wakeCase) []Scenario {
		better := [3]float64{1, 1, 1}
		return append(loneAndCrowds(name+"-phones", where, c, better), loneAndCrowds(name+"-rooms", where, withRooms(c), better)...)
	}
	return slices.Concat([]Scenario{
		wakeScenario("intake", "what it costs a node to take in the records that phones miss", 0,
			wakeCase{wakeSetup: usual, isIntake: true}, 0,
			Target{Metric: "cpu_record_us", Over: ServerPrevious, AtMost: true, Bound: 1.15},
			Target{Metric: "index_record", AtMost: true, Bound: 16}),
		wakeScenario("lone", "a lone phone resumes, and gets its 20 records from Kafka", 0,
			wakeCase{wakeSetup: usual, hasLone: true}, 1),
		crowd(usualPhones), crowd(200, asUsual), crowd(600, asUsual), crowd(2000, asUsual),
		wakeScenario("reader", "a lone phone beside a reader of the whole topic", 0,
			wakeCase{wakeSetup: usual, hasLone: true, hasReader: true}, 0,
			Target{Metric: "lone_ms", AtMost: true, Bound: 100}),
		wakeScenario("prefix", "16 phones at a time, each with a prefix of 20 keys", usualPhones,
			wakeCase{wakeSetup: wakeSetup{wakeLayout: spread}}, 1),
		wakeScenario("cached-lone", "a lone phone resumes, and gets its 20 records from memory", 0,
			wakeCase{wakeSetup: cached, hasLone: true}, 0),
		wakeScenario("cached-16", "16 phones at a time resume, and get their 20 records from memory", usualPhones,
			wakeCase{wakeSetup: cached}, 0),
	},
		loneAndCrowds("2ms-phones", away, near, [3]float64{0.3, 2, 3.5}),
		[]Scenario{wakeScenario("2ms-phones-2000", "2,000 phones at a time resume"+away, 2000, near, 1)},
		loneAndCrowds("2ms-rooms", away, withRooms(near), [3]float64{0.3, 4, 6}),
		[]Scenario{wakeScenario("2ms-rooms-popular", "200 phones at a time each open one of 100 rooms"+away, 200, popular, 40)},
		variant("tls", away+", and with TLS and SCRAM", secure),
		variant("edge", " on an edge"+away, edge),
		variant("mapping", " through a mapping"+away, mapped),
		[]Scenario{
			proxied("far-50", "20 records each, and 50 ms more for a fetch", usual.wakeLayout, 50*time.Millisecond, 1),
			proxied("dense-100", "100 records each, and 5 ms more for a fetch",
				wakeLayout{each: 100, isShort: true}, 5*time.Millisecond, 0.85),
			proxied("dense-1000", "1,000 records each", wakeLayout{each: 1000, isShort: true}, 0, 0.85),
			proxied("dense-full", "each key fills its partition", wakeLayout{isShort: true}, 0, 0.85),
		},
		openScenarios())
}
