package attack

import "time"

// Attack is one kind of attack.
type Attack struct {
	Name   string
	About  string        // description for people
	Figure string        // its extent: the rate or number for all attackers together
	Least  time.Duration // minimum duration that it needs to have an effect

	// Meets has the possible effects, of which at least one must occur. Otherwise the attack did
	// not work and proves nothing. "limit NAME" is a limit that a node reached
	// (tidewire_limited_total), "peak METRIC" a gauge above zero, and "rise METRIC" a counter that
	// increased. Anything else is a count of the attackers.
	Meets []string

	Processes int
	run       func(*attacker)
}

// CPU is the name of a count: the processor time of the attacker's process, in milliseconds.
const CPU = "cpu ms"

// Target is what attackers know. Their processes get it as JSON.
type Target struct {
	Attack  string
	Sources []string // addresses from which they connect; honest clients use others
	Clients []string // client addresses of the nodes, as host:port
	Cluster []string // cluster addresses of the nodes
	Token   string   // valid: attackers may be customers too

	Topic   string // topic of the honest clients; attackers may publish to it
	Archive string // topic with many old records
	Keys    int    // number of keys in Archive: k0, k1 …

	// Data that nodes have sent to each other's cluster ports; empty if it could not be recorded.
	Recorded [][]byte

	Processes int // number of processes in the attack
	For       time.Duration
}
