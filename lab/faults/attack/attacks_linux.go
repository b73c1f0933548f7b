package attack

import "time"

// All returns all attacks, in the order in which they are run.
func All() []Attack {
	return []Attack{
		{Name: "half-open", About: "handshakes that start and never finish, all on one node", Figure: "20,000 connections within 5 s",
			Meets: []string{"limit handshakes"}, Processes: 2, run: halfOpen},
		{Name: "slow-headers", About: "requests that send one byte of their headers per second", Figure: "1,200 connections at a time",
			Least: 12 * time.Second, Meets: []string{"limit handshake_time"}, Processes: 1, run: slowHeaders},
		{Name: "never-read", About: "clients that subscribe to everything with its history, and read nothing", Figure: "300 connections",
			Meets: []string{"peak tidewire_blocked_connections"}, Processes: 1, run: neverRead},
		{Name: "pings", About: "pings without end", Figure: "5 sessions, 2,500 a second each",
			Meets: []string{"limit frames"}, Processes: 1, run: pings},
		{Name: "bad-frames", About: "frames that are not JSON, not UTF-8, or have no valid op or subject", Figure: "20 sessions, 200 a second each",
			Meets: []string{"closed 4009"}, Processes: 1, run: badFrames},
		{Name: "random-subs", About: "subscriptions to keys that do not exist", Figure: "2 sessions, 2,000 a second each",
			Least: 7 * time.Second, Meets: []string{"limit subscriptions"}, Processes: 1, run: randomSubs},
		{Name: "replays", About: "resuming a key from the oldest record, so that a node reads most of a partition from Kafka", Figure: "8 sessions, 8 a second in all, each reading 10 MB or more",
			Meets: []string{`rise tidewire_resumes_total{outcome="kafka"}`}, Processes: 1, run: replays},
		{Name: "fragments", About: "messages that never end, in empty and in full fragments", Figure: "20 sessions, 200 a second each",
			Meets: []string{"closed 1009"}, Processes: 1, run: fragments},
		{Name: "bombs", About: "compressed messages of 64 KB that unpack to 64 MB", Figure: "20 a second",
			Meets: []string{"closed 1009"}, Processes: 1, run: bombs},
		{Name: "wrong-mask", About: "client frames without a mask", Figure: "100 connections a second",
			Meets: []string{"closed 1002", "cut"}, Processes: 1, run: wrongMask},
		{Name: "reserved-bits", About: "frames with reserved bits and opcodes, control frames that are too long or in pieces", Figure: "100 connections a second",
			Meets: []string{"closed 1002"}, Processes: 1, run: reservedBits},
		{Name: "connects", About: "handshakes with a good token, each closed at once", Figure: "1,000 a second",
			Meets: []string{"connected"}, Processes: 1, run: connects},
		{Name: "big-tokens", About: "tokens of 1 MB, as an operation and as a header", Figure: "10 a second of each",
			Meets: []string{"limit header_bytes"}, Processes: 1, run: bigTokens},
		{Name: "publishes", About: "one user publishes on three nodes, more than the limit allows", Figure: "3 sessions per node, 150 a second each; the limit is 50 per node",
			Meets: []string{"limit user_publishes"}, Processes: 1, run: publishes},
		{Name: "cluster-port", About: "garbage, silence and recorded bytes on the nodes' own port", Figure: "200 connections a second",
			Meets: []string{"rise tidewire_cluster_strangers_total"}, Processes: 1, run: clusterPort},
	}
}
