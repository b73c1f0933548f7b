package bench

import (
	"fmt"
	"time"
)

const (
	wakePartitions = 12
	wakeRecords    = 20 // A phone has missed so many records, unless its key is dense.
	usualPhones    = 16
)

// A wakeLayout says which records a topic of the scenarios wake-… has.
type wakeLayout struct {
	each     int  // Each phone has so many records. Zero means that its key fills a partition.
	isShort  bool // The topic has only three tenths of Options.Records.
	isSpread bool // Each record has a key of its own below the phone's name, so a phone's records are in all partitions.
}

// A wakeSetup says what the nodes read. Consecutive scenarios with the same setup share their nodes.
type wakeSetup struct {
	wakeLayout
	isMapped  bool // Phones subscribe through a mapping.
	isProxied bool // The nodes reach Kafka through a fetchProxy.
}

// A wakeCase is what one of the scenarios wake-… measures. Scenario.Clients is the number of phones at a time.
type wakeCase struct {
	wakeSetup
	delay     time.Duration // The proxy adds this to each fetch.
	isIntake  bool          // No phone comes: the scenario measures how the nodes read the topic.
	hasLone   bool          // Lone phones come first.
	hasReader bool          // Another client reads the whole topic beside the lone phones.
	isOnEdge  bool
}

// suitsCentrifugo reports whether the case needs only what Centrifugo has too: the history of single keys.
func (c wakeCase) suitsCentrifugo() bool {
	return c.wakeSetup == wakeSetup{wakeLayout: wakeLayout{each: wakeRecords}} && !c.isIntake && !c.hasReader && !c.isOnEdge
}

// wakeScenarios returns the scenarios wake-…, with those of the same setup next to each other.
func wakeScenarios() []Scenario {
	part := func(name, about string, phones int, c wakeCase, targets ...Target) Scenario {
		return Scenario{
			Name: "wake-" + name, group: "wake", About: about + "; only on request", Clients: phones, Targets: targets,
			kind: kindWake, wake: c, LocalOnly: true, together: true, forms: []string{ServerTidewire},
		}
	}
	faster := func(times float64) Target { return Target{Metric: "phones_s", Over: ServerPrevious, Bound: times} }
	usual := wakeSetup{wakeLayout: wakeLayout{each: wakeRecords}}
	spread := wakeLayout{each: wakeRecords, isSpread: true}
	crowd := func(phones int, target Target) Scenario {
		about := thousands(int64(phones)) + " phones at a time resume, and get their 20 records from Kafka"
		return part(fmt.Sprint(phones), about, phones, wakeCase{wakeSetup: usual}, target)
	}
	asUsual := Target{Metric: "phones_ratio", Bound: 0.6}
	proxied := func(name, about string, layout wakeLayout, delay time.Duration) Scenario {
		c := wakeCase{wakeSetup: wakeSetup{wakeLayout: layout, isProxied: true}, delay: delay, hasLone: true}
		return part(name, "a lone phone, and 200 at a time: "+about, 200, c,
			Target{Metric: "lone_ms", Over: ServerPrevious, AtMost: true, Bound: 1}, faster(0.9))
	}
	return []Scenario{
		part("intake", "what it costs a node to take in the records that phones miss", 0, wakeCase{wakeSetup: usual, isIntake: true},
			Target{Metric: "cpu_record_us", Over: ServerPrevious, AtMost: true, Bound: 1.15},
			Target{Metric: "index_record", AtMost: true, Bound: 16}),
		part("lone", "a lone phone resumes, and gets its 20 records from Kafka", 0, wakeCase{wakeSetup: usual, hasLone: true}),
		crowd(usualPhones, faster(100)), crowd(200, asUsual), crowd(600, asUsual), crowd(2000, asUsual),
		part("reader", "a lone phone beside a reader of the whole topic", 0, wakeCase{wakeSetup: usual, hasLone: true, hasReader: true},
			Target{Metric: "lone_ms", AtMost: true, Bound: 100}),
		part("edge", "16 phones at a time on an edge", usualPhones, wakeCase{wakeSetup: usual, isOnEdge: true}, faster(50)),
		part("prefix", "16 phones at a time, each with a prefix of 20 keys", usualPhones,
			wakeCase{wakeSetup: wakeSetup{wakeLayout: spread}}, faster(50)),
		part("mapping", "16 phones at a time through a mapping", usualPhones,
			wakeCase{wakeSetup: wakeSetup{wakeLayout: spread, isMapped: true}}, faster(50)),
		proxied("far-5", "20 records each, and 5 ms more for a fetch", usual.wakeLayout, 5*time.Millisecond),
		proxied("far-50", "20 records each, and 50 ms more for a fetch", usual.wakeLayout, 50*time.Millisecond),
		proxied("dense-100", "100 records each, and 5 ms more for a fetch", wakeLayout{each: 100, isShort: true}, 5*time.Millisecond),
		proxied("dense-1000", "1,000 records each", wakeLayout{each: 1000, isShort: true}, 0),
		proxied("dense-full", "each key fills its partition", wakeLayout{isShort: true}, 0),
	}
}
