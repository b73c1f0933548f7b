package faults

import (
	"math/rand/v2"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// Network connects the processes of a run. In addition to the hosts of rig.Network, it has k1… for
// brokers.
type Network interface {
	rig.Network
	// String returns the kind of network, for reports.
	String() string
	// Add adds a host.
	Add(host string) error
	// Impair cuts, delays or loses packets from one host to another. The other direction is not
	// affected, and connections stay open. The zero Impairment repairs the direction.
	Impair(from, to string, im Impairment) error
	// Heal repairs all directions.
	Heal() error
	// Device returns the network interface through which everything to a host passes.
	Device(host string) string
	// Strangers returns addresses of this process's host that clients of package verify do not use.
	// Attackers connect from them.
	Strangers() []string
	// Close deletes the network. All its processes must have ended.
	Close() error
}

// Impairment describes what is wrong with one direction between two hosts.
type Impairment struct {
	Cut   bool          // no packet arrives
	Delay time.Duration // delay of every packet
	Loss  float64       // share of packets that are lost, from 0 to 1
}

// strangers is the number of addresses that Strangers returns.
const strangers = 32

// way is one direction between two hosts.
type way struct{ from, to string }

// lucky returns true with a probability. It does not use the seed, because the schedule does not
// include which packets are lost.
func lucky(p float64) bool { return rand.Float64() < p }

// cutBoth cuts both directions between the hosts of two sides.
func cutBoth(n Network, left, right []string) error {
	return between(n, left, right, Impairment{Cut: true})
}

// between impairs both directions between the hosts of two sides.
func between(n Network, left, right []string, im Impairment) error {
	for _, a := range left {
		for _, b := range right {
			if a == b {
				continue
			}
			if err := n.Impair(a, b, im); err != nil {
				return err
			}
			if err := n.Impair(b, a, im); err != nil {
				return err
			}
		}
	}
	return nil
}
