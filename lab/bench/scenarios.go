package bench

import (
	"regexp"
	"slices"
	"time"
)

// Scenario is one measurement. The number of clients is multiplied by Options.Scale, and limited by
// the number of files that a process may open.
type Scenario struct {
	Name    string
	About   string
	Clients int
	Keys    int
	Rate    float64 // messages per second; zero: as many as possible
	Targets []Target
	// LocalOnly means that the scenario stops processes or needs an empty cluster, so it cannot use
	// an existing cluster.
	LocalOnly bool

	// together lets all processes run on all cores. It is for scenarios that measure the whole
	// system. Otherwise the load, Kafka and the other nodes would share one core on a small
	// machine, and its queue would be measured.
	together bool

	kind   kind
	quotes bool // values look like quotes of prices, instead of one repeated letter
	all    bool // each client gets all keys
	rising bool // Rate is only the first of the rates that are tried
	table  bool // records are the changes of a table, as Debezium writes them
	fills  bool // it adds clients only until the cores are full, and kills a voter

	// group is another name that selects the scenario, together with others.
	group string

	certificate keyKind // of the nodes that get a crowd; empty: no TLS
	forwarder   string  // the proxy through which the crowd comes: nginx or haproxy; empty: none

	asks     asks // what each client of the crowd asks for
	threads  int  // GOMAXPROCS of the nodes that get the crowd; zero: as in a container
	audience int  // so many more clients get the earlier clients' records

	dayRecords   int  // not zero: the crowd replays a day of this many records
	fewerClients int  // not zero: a crowd of this size replays the day first, for comparison
	slowLists    bool // the crowd reads a busy list slowly

	wake  wakeCase
	night nightCase

	hasOrders bool // The values are those of the scenarios night-….

	syncDelay time.Duration // is added to each sync of the nodes

	// forms are the variants of Tidewire that the scenario compares. It then measures no other
	// server.
	forms []string

	// base is the variant of Tidewire with which the others are compared; empty: Tidewire as it is.
	base string
}

// A keyKind is the kind of a certificate's key.
type keyKind string

const (
	keyP256    keyKind = "P-256"
	keyRSA2048 keyKind = "RSA-2048"
	keyRSA4096 keyKind = "RSA-4096"
)

type asks uint8

const (
	asksKey   asks = iota // one subscription
	asksList              // a list of its own
	asksMixed             // a list, records from Kafka and a hold
)

type kind uint8

const (
	kindSteady kind = iota
	kindSaturated
	kindIdle
	kindLatency
	kindIngest
	kindState
	kindMemory
	kindLists
	kindListsAndWrites
	kindStorm
	kindDead
	kindEdges
	kindMembers
	kindFilter
	kindPeer
	kindPresence
	kindReplicated
	kindWake   // these take minutes, so they run only on request
	kindNight  // These take minutes, so they run only on request.
	kindCrowd  // these take minutes, and some need proxies, so they run only on request
	kindMobile // this needs its own network namespace, so it runs only alone
	kindFleet  // these need the whole machine, so they run only on request
)

// failedNodeClients is the size of the crowds that also go to Centrifugo.
const failedNodeClients = 15000

// deadShare is the share of clients that stop reading in the scenario of dead readers.
const deadShare = 0.1

// Scenarios returns all scenarios, in the order in which they run.
func Scenarios() []Scenario {
	whole := []Target{{Metric: "missing", AtMost: true}, {Metric: "repeated", AtMost: true}}
	whole = append(whole, Target{Metric: "gc_max_ms", AtMost: true, Bound: 5})
	floor := Target{Metric: "cpu_us", Over: ServerFloor, AtMost: true, Bound: 1.3}
	soon := []Target{{Metric: "p50_ms", AtMost: true, Bound: 3}, {Metric: "p99_ms", AtMost: true, Bound: 25}, {Metric: "max_ms", AtMost: true, Bound: 200}}
	secure := []string{ServerTidewire, ServerJWT, ServerTLS, ServerTLSJWT}
	compressed := []string{ServerTidewire, ServerDeflate, ServerChained}
	idle := []Target{{Metric: "kb_conn", AtMost: true, Bound: 4}}
	quicker := append([]Target{{Metric: "timely_rate", Over: ServerCentrifugo, Bound: 1.25}}, whole[:2]...)
	join := func(parts ...[]Target) (all []Target) {
		for _, p := range parts {
			all = append(all, p...)
		}
		return all
	}
	replicated := func(ofOld float64) []Target {
		return join([]Target{
			{Metric: "p50_ms", Over: ServerOld, AtMost: true, Bound: ofOld}, {Metric: "p50_ms", Over: ServerCentrifugo, AtMost: true, Bound: 1},
		}, whole[:2])
	}
	unharmed := join([]Target{
		{Metric: "not_back", AtMost: true}, {Metric: "elections", AtMost: true}, {Metric: "unready", AtMost: true}, {Metric: "closed", AtMost: true},
		{Metric: "other_resume_s", AtMost: true, Bound: 1}, {Metric: "other_resume_failed", AtMost: true}, {Metric: "peak_ratio", AtMost: true, Bound: 1},
	}, whole[:2])
	atMostDoubled := Target{Metric: "p50_ratio", AtMost: true, Bound: 2}
	// The slack is the time within which a crowd arrives.
	backAsBefore := Target{Metric: "resume_s", Over: ServerPrevious, AtMost: true, Bound: 1, Slack: 0.25}
	crowd := func(name, about string, clients int, certificate keyKind, forwarder string, back Target) Scenario {
		return Scenario{
			Name: "crowds-" + name, group: "crowds", About: about + ", while ten earlier clients get 100 records/s; only on request",
			Clients: clients, Keys: 1, Rate: 100, kind: kindCrowd, LocalOnly: true, certificate: certificate, forwarder: forwarder,
			Targets: join([]Target{back, backAsBefore, atMostDoubled, {Metric: "max_ms", AtMost: true, Bound: 500}}, unharmed),
		}
	}
	backBy := func(ofOld float64) Target {
		return Target{Metric: "resume_s", Over: ServerOld, AtMost: true, Bound: ofOld}
	}
	plain := crowd("plain", "15,000 clients with tokens arrive at once, without TLS", failedNodeClients, "", "", backBy(1))
	plain.Targets = append(plain.Targets, Target{Metric: "client_cpu_ms", Over: ServerPrevious, AtMost: true, Bound: 0.75})
	mixed := func(name, about string, certificate keyKind, threads int) Scenario {
		back := Target{Metric: "resume_s", Over: ServerPrevious, AtMost: true, Bound: 1.4}
		s := crowd("mixed-"+name, "15,000 clients with tokens each open a list, catch up from Kafka and hold a key, "+about, failedNodeClients, certificate, "", back)
		s.asks, s.threads = asksMixed, threads
		s.Targets = join([]Target{back, {Metric: "p50_ms", AtMost: true, Bound: 10}, {Metric: "max_ms", AtMost: true, Bound: 1000}}, unharmed)
		return s
	}
	backInTwice := Target{Metric: "resume_s", Over: ServerPrevious, AtMost: true, Bound: 2}
	busy := crowd("busy", "5,000 clients with tokens open a list each, at a voter whose one thread is full of live records", 5000, "", "", backInTwice)
	busy.asks, busy.threads, busy.audience = asksList, 1, 2000
	busy.Targets = join([]Target{backInTwice, atMostDoubled}, unharmed)
	replay := func(name, about string, clients, records int) Scenario {
		s := crowd(name, about, clients, "", "", Target{Metric: "kafka_days", AtMost: true, Bound: 3})
		s.dayRecords = records
		// The rate of a crowd is the inverse of its time, and must be at least 0.85 of the previous build's.
		s.Targets[slices.Index(s.Targets, backAsBefore)] = Target{Metric: "resume_s", Over: ServerPrevious, AtMost: true, Bound: 1 / 0.85}
		s.Targets = append(s.Targets, Target{Metric: "peak_mb", Over: ServerPrevious, AtMost: true, Bound: 1.5})
		return s
	}
	manyReplays := replay("replay-2000", "2,000 clients replay a day of their own keys, from 600,000 records", 2000, 600_000)
	manyReplays.fewerClients = 200
	manyReplays.Targets = append(manyReplays.Targets, Target{Metric: "fewer_ratio", AtMost: true, Bound: 2})
	slowLists := crowd("slow-lists", "1,500 clients read 4 KB/s of a list with 12,000 changes/s, and one reads all", 1500, "", "",
		Target{Metric: "fast_p99_ms", Over: ServerPrevious, AtMost: true, Bound: 1})
	slowLists.slowLists = true
	backByCPU := Target{Metric: "back_ratio", AtMost: true, Bound: 1.3}
	return append([]Scenario{
		{Name: "fanout-50", About: "1 subject, 1,000 subscribers, 50 messages/s", Clients: 1000, Keys: 1, Rate: 50, Targets: join([]Target{floor}, whole)},
		{Name: "fanout-200", About: "1 subject, 1,000 subscribers, 200 messages/s", Clients: 1000, Keys: 1, Rate: 200, Targets: join([]Target{floor}, whole)},
		{Name: "fanout-1000", About: "1 subject, 1,000 subscribers, 1,000 messages/s", Clients: 1000, Keys: 1, Rate: 1000, Targets: join([]Target{floor}, whole)},
		{Name: "fanout-max", About: "1 subject, 1,000 subscribers, as many messages as possible", Clients: 1000, Keys: 1, kind: kindSaturated,
			Targets: join([]Target{{Metric: "rate", Bound: 1_500_000}}, whole)},
		{Name: "keys-5000", About: "10,000 keys, each once a second; 5,000 clients with one key each", Clients: 5000, Keys: 10000, Rate: 10000, Targets: whole},
		{Name: "keys-20000", About: "10,000 keys, each once a second; 20,000 clients with one key each", Clients: 20000, Keys: 10000, Rate: 10000,
			Targets: join([]Target{{Metric: "cores", AtMost: true, Bound: 0.5}, floor}, whole)},
		// On a small machine, the two scenarios above keep the core of Kafka, the other nodes
		// and the load fully busy, so they would mostly measure its queue.
		{Name: "keys-2000", About: "1,000 keys, each once a second; 2,000 clients with one key each", Clients: 2000, Keys: 1000, Rate: 1000, together: true,
			Targets: join(soon, whole)},
		{Name: "peer-5000", About: "the same job for both servers, from Kafka: 2,000 clients with a key each, 5,000 records/s in 12 partitions",
			Clients: 2000, Keys: 2000, Rate: 5000, kind: kindPeer, LocalOnly: true, together: true, Targets: join([]Target{
				{Metric: "p50_ms", Over: ServerCentrifugo, AtMost: true, Bound: 1.5},
			}, whole[:2])},
		{Name: "peer-compressed", About: "the same with values like quotes of prices, and clients that offer compression as browsers do",
			Clients: 2000, Keys: 2000, Rate: 5000, kind: kindPeer, LocalOnly: true, together: true, quotes: true, Targets: whole[:2]},
		{Name: "peer-max", About: "the same as peer-5000 at rising rates, to find the highest at which 99% arrive within 100 ms",
			Clients: 2000, Keys: 2000, Rate: 20000, kind: kindPeer, LocalOnly: true, together: true, rising: true, Targets: quicker},
		{Name: "peer-table", About: "the same for Debezium's JSON, a mapping with state and a list of fields: each client gets the 50 rows of a customer",
			Clients: 2000, Keys: 2000, Rate: 6000, kind: kindPeer, LocalOnly: true, together: true, rising: true, table: true, Targets: whole[:2]},
		{Name: "peer-200", About: "the same as peer-5000 with 200 records/s, which leaves two cores free enough to compare latencies", Clients: 2000, Keys: 2000, Rate: 200, kind: kindPeer, LocalOnly: true, together: true,
			Targets: join([]Target{
				{Metric: "p50_ms", Over: ServerCentrifugo, AtMost: true, Bound: 0.8}, {Metric: "p99_ms", Over: ServerCentrifugo, AtMost: true, Bound: 1},
				{Metric: "cpu_record_us", Over: ServerCentrifugo, AtMost: true, Bound: 1.1},
			}, whole[:2])},
		{Name: "peer-0", About: "the same without records", Clients: 2000, Keys: 2000, kind: kindPeer, LocalOnly: true, together: true},
		{Name: "replicated", About: "the latency of the same job at 1,000 records/s, with the nodes' syncs and a plain consumer",
			Clients: 2000, Keys: 2000, Rate: 1000, kind: kindReplicated, LocalOnly: true, together: true, Targets: replicated(0.5)},
		{Name: "replicated-slow", About: "the same with 2 ms added to each sync of the nodes", syncDelay: 2 * time.Millisecond,
			Clients: 2000, Keys: 2000, Rate: 1000, kind: kindReplicated, LocalOnly: true, together: true, Targets: replicated(0.2)},
		{Name: "clients-150000", About: "150,000 clients with a key each on voters and edges, 500 records/s; only on request",
			Clients: 150_000, Rate: 500, kind: kindFleet, LocalOnly: true, together: true,
			Targets: join([]Target{{Metric: "probed", AtMost: true}, {Metric: "p99_ms", Over: ServerOld, AtMost: true, Bound: 0.33}}, whole[:2])},
		{Name: "million", About: "a million such clients, or as many as the machine holds, 20 records/s, and a voter is killed; only on request",
			Clients: 1_000_000, Rate: 20, kind: kindFleet, fills: true, LocalOnly: true, together: true,
			Targets: join([]Target{{Metric: "conns", Bound: 1_000_000}}, whole[:2])},
		{Name: "mobile", About: "the age of a list of 20 prices with 300 changes/s, on slow and lossy links; only on request, and alone",
			Rate: 300, kind: kindMobile, LocalOnly: true},
		{Name: "idle-10000", About: "10,000 connections with one subscription each, and nothing to send", Clients: 10000, Keys: 10000, kind: kindIdle, Targets: idle},
		{Name: "idle-100000", About: "100,000 connections with one subscription each, and nothing to send", Clients: 100000, Keys: 10000, kind: kindIdle, Targets: idle},
		{Name: "latency", About: "1,000 records/s of 100 keys; ten subscribers to everything on each node, and a plain consumer", Clients: 10, Keys: 100, Rate: 1000, kind: kindLatency, together: true,
			Targets: join([]Target{{Metric: "more_p50_ms", AtMost: true, Bound: 2}, {Metric: "more_p99_ms", AtMost: true, Bound: 8}}, whole[:1])},
		{Name: "ingest", About: "a topic with a million records and no subscribers, until every node has them", Keys: 10000, kind: kindIngest, LocalOnly: true, together: true,
			Targets: []Target{{Metric: "records_s", Bound: 150_000}}},
		{Name: "state", About: "a million orders of 1 KB with UUIDs, none in the cache; 2,000 customers open their lists of 50 within the window, at 200 live records/s",
			Clients: 2000, Keys: 100, Rate: 200, kind: kindState, LocalOnly: true, together: true, forms: []string{ServerTidewire, ServerTidewire + withMapping}, Targets: stateTargets()},
		{Name: "state-memory", About: "the same orders and a mapping on nodes whose memory is limited: the first start, a backlog of half the orders, and the crowd",
			Clients: 2000, kind: kindMemory, LocalOnly: true, together: true, forms: []string{ServerTidewire + withMapping}, Targets: []Target{
				{Metric: "key_bytes", Of: ServerTidewire + withMapping, AtMost: true, Bound: 130}, {Metric: "lists_quick", Of: ServerTidewire + withMapping, Bound: 99},
			}},
		{Name: "lists", About: "lists a second for 32 clients, and the node's CPU for a list by its rows and partitions; only on request",
			Clients: 32, kind: kindLists, LocalOnly: true, together: true, forms: []string{ServerTidewire}, Targets: listTargets()},
		{Name: "lists-writes", About: "the time to open a list while 20 other clients publish 1,000 records/s on its node, and while the cluster lags; only on request",
			Clients: 20, Keys: 1000, Rate: 1000, kind: kindListsAndWrites, LocalOnly: true, together: true, forms: []string{ServerTidewire},
			Targets: []Target{{Metric: "lag_list_max_ms", AtMost: true, Bound: 1100}}},
		{Name: "members", About: "a million memberships, 20,000 subscriptions by a rule with two conditions, and 100 removals a second; ten other clients get 200 records/s",
			Clients: 20000, Keys: 1, Rate: 200, kind: kindMembers, LocalOnly: true, together: true, forms: []string{ServerTidewire},
			Targets: join([]Target{{Metric: "ends_max_ms", AtMost: true, Bound: 1000}, {Metric: "ends_wrong", AtMost: true}}, whole[:2])},
		{Name: "storm", About: "10,000 clients with one key each move to another node at once, at 1,000 messages/s", Clients: 10000, Keys: 10000, Rate: 1000, kind: kindStorm, LocalOnly: true, group: "crowds",
			Targets: join([]Target{{Metric: "resume_s", AtMost: true, Bound: 5}, backAsBefore, {Metric: "not_resumed", AtMost: true}}, whole)},
		plain,
		crowd("p256", "15,000 clients with tokens arrive at once, at a P-256 certificate", failedNodeClients, keyP256, "", backBy(1)),
		crowd("rsa2048", "15,000 clients with tokens arrive at once, at an RSA-2048 certificate", failedNodeClients, keyRSA2048, "", backBy(0.75)),
		crowd("nginx", "5,000 clients with tokens arrive at once through nginx, at an RSA-4096 certificate", 5000, keyRSA4096, "nginx", backByCPU),
		crowd("haproxy", "5,000 clients with tokens arrive at once through HAProxy, at an RSA-4096 certificate", 5000, keyRSA4096, "haproxy", backByCPU),
		replay("replay-200", "200 clients replay a day of their own keys, from 600,000 records", 200, 600_000),
		manyReplays,
		replay("replay-large", "200 clients replay a day of their own keys, from six million records", 200, 6_000_000),
		slowLists,
		mixed("plain-1", "without TLS and on one thread", "", 1),
		mixed("plain-2", "without TLS and on two threads", "", 2),
		mixed("p256-1", "with P-256 and on one thread", keyP256, 1),
		mixed("p256-2", "with P-256 and on two threads", keyP256, 2),
		busy,
		{Name: "presence", About: "a node with 15,000 holders of a key each is killed, while ten clients of another node get 200 records/s",
			Clients: 15000, Keys: 1, Rate: 200, kind: kindPresence, LocalOnly: true, together: true, forms: []string{ServerTidewire},
			Targets: join([]Target{{Metric: "right_s", AtMost: true, Bound: 60}}, whole[:2])},
		{Name: "dead", About: "1 subject, 1,000 subscribers, 200 messages/s; one in ten stops reading", Clients: 1000, Keys: 1, Rate: 200, kind: kindDead,
			Targets: join([]Target{{Metric: "p99_ratio", AtMost: true, Bound: 1.25}}, whole)},
		{Name: "secure-50", About: "tokens and TLS: 1 subject, 1,000 subscribers, 50 messages/s", Clients: 1000, Keys: 1, Rate: 50, LocalOnly: true, forms: secure, Targets: whole},
		{Name: "secure-200", About: "tokens and TLS: 1 subject, 1,000 subscribers, 200 messages/s", Clients: 1000, Keys: 1, Rate: 200, LocalOnly: true, forms: secure, Targets: whole},
		{Name: "secure-idle", About: "tokens and TLS: 10,000 connections with one subscription each, and nothing to send", Clients: 10000, Keys: 10000, kind: kindIdle,
			LocalOnly: true, forms: secure},
		{Name: "schemas", About: "values as JSON, Avro and Protobuf: 1 subject, 1 subscriber, 5,000 messages/s", Clients: 1, Keys: 1, Rate: 5000, LocalOnly: true,
			forms: []string{ServerTidewire, ServerAvro, ServerProtobuf}, Targets: whole},
		{Name: "compress-key", About: "compression: 1 subject, 1,000 subscribers, 50 messages/s", Clients: 1000, Keys: 1, Rate: 50, LocalOnly: true, quotes: true,
			forms: compressed, Targets: whole},
		{Name: "compress-all", About: "compression: 100 keys, 1,000 subscribers to all of them, 50 messages/s", Clients: 1000, Keys: 100, Rate: 50, LocalOnly: true, quotes: true,
			all: true, forms: compressed, Targets: whole},
		{Name: "compress-own", About: "compression: 1,000 subscribers with a key each, 2,000 messages/s", Clients: 1000, Keys: 1000, Rate: 2000, LocalOnly: true, quotes: true,
			forms: compressed, Targets: whole},
		{Name: "filter", About: "filters: 1 subject, records of 2 KB, 1,000 subscribers that all get 50 messages/s (+1000rare: one in two seconds)", Clients: 1000, Keys: 1, Rate: 500,
			kind: kindFilter, LocalOnly: true, base: ServerOneFilter,
			Targets: join([]Target{{Metric: "cpu_record_us", Of: ServerManyFilters, Over: ServerOneFilter, AtMost: true, Bound: 1.5}}, whole)},
		{Name: "edges", About: "what a voter spends on edges that follow it, and on their start all at once: 100 keys, 1 subscriber to everything, 1,000 messages/s",
			Clients: 1, Keys: 100, Rate: 1000, kind: kindEdges, LocalOnly: true, forms: []string{ServerTidewire, ServerFourEdges, ServerTwelveEdges}, Targets: whole},
	}, slices.Concat(wakeScenarios(), nightScenarios())...)
}

// stateTargets returns the targets of the scenario state, for each variant of Tidewire.
func stateTargets() (all []Target) {
	for _, t := range []Target{
		{Metric: "list_cpu_ms", AtMost: true, Bound: 3}, {Metric: "fetched", AtMost: true}, {Metric: "lists_quick", Bound: 99},
		{Metric: "crowd_ratio", AtMost: true, Bound: 2}, {Metric: "ready_s", AtMost: true, Bound: 5}, {Metric: "killed_s", AtMost: true, Bound: 5},
		{Metric: "state_ratio", AtMost: true, Bound: 1.5},
	} {
		for _, t.Of = range []string{ServerTidewire, ServerTidewire + onEdge, ServerTidewire + withMapping, ServerTidewire + withMapping + onEdge} {
			all = append(all, t)
		}
	}
	return all
}

// selected returns the scenarios that match the options and are possible with them.
func (o *Options) selected() []Scenario {
	match := regexp.MustCompile("^(?:" + o.Scenarios + ")$")
	var out []Scenario
	for _, s := range Scenarios() {
		isNamed := match.MatchString(s.Name) || s.group != "" && match.MatchString(s.group)
		if o.Scenarios != "" && !isNamed || s.LocalOnly && !o.Local || s.kind == kindStorm && o.ClusterSize < 2 {
			continue
		}
		if s.wake.isSecure && o.KafkaPath == "" { // Only the bench's own Kafka has the listener.
			continue
		}
		if (s.kind == kindPresence || s.fills) && o.ClusterSize < 3 { // those that are left need a majority
			continue
		}
		if (s.kind == kindFleet || s.kind == kindCrowd || s.kind == kindLists || s.kind == kindListsAndWrites || s.kind == kindWake || s.group == "night") && o.Scenarios == "" || s.kind == kindMobile && o.Scenarios != s.Name {
			continue
		}
		out = append(out, s)
	}
	return out
}

// possible returns the selected servers that can run a scenario.
func (s *Scenario) possible(o *Options) []string {
	if !o.Local {
		return []string{ServerTidewire}
	}
	var out []string
	for _, name := range o.Servers {
		switch {
		case name == ServerCentrifugo && (o.Centrifugo == "" || s.table):
			continue // it cannot convert Debezium's events
		case name == ServerCentrifugo && s.wake.suitsCentrifugo():
		case s.forms != nil && name == ServerTidewire:
			out = append(out, s.forms...)
			continue
		case s.forms != nil:
			continue
		case name == ServerTidewire:
		case name == ServerSDK && s.kind != kindSteady && s.kind != kindSaturated:
			continue // it only differs in how records are sent
		case s.kind == kindLatency || s.kind == kindIngest:
			continue // these compare Tidewire with a plain consumer
		case name == ServerCentrifugo && s.group == "crowds" && s.Clients == failedNodeClients && s.asks == asksKey:
		case s.kind == kindFilter || s.kind == kindFleet || s.kind == kindCrowd:
			continue // these compare Tidewire with itself
		case name == ServerFloor && (s.kind == kindPeer || s.kind == kindReplicated):
			continue // it reads no Kafka
		case name == ServerFloor && s.kind == kindDead:
			continue // it drops messages when a socket is full
		case name == ServerFloor && s.kind == kindStorm:
			continue // it answers one handshake at a time, and cannot resume
		}
		out = append(out, name)
	}
	switch {
	case o.Previous == "":
	case s.kind == kindState:
		out = append(out, ServerPrevious, ServerPrevious+withMapping)
	case s.group == "crowds", s.kind == kindLists, s.kind == kindListsAndWrites,
		s.kind == kindWake && s.wake.baseline() == ServerPrevious:
		out = append(out, ServerPrevious)
	}
	switch {
	case o.Old == "", s.slowLists, s.asks != asksKey:
	case s.kind == kindState:
		out = append(out, ServerOld, ServerOld+withMapping)
	case s.forms == nil && (s.kind == kindSteady || s.kind == kindIdle || s.kind == kindPeer),
		s.kind == kindReplicated, s.kind == kindLists, s.kind == kindCrowd, s.kind == kindFleet && !s.fills,
		s.kind == kindWake && s.wake.baseline() == ServerOld:
		out = append(out, ServerOld)
	}
	if s.kind == kindReplicated {
		out = append(out, ServerConsumer)
	}
	if s.kind == kindLists && postgresPrograms() != "" {
		out = append(out, ServerPostgres)
	}
	return out
}
