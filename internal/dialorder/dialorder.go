// Package dialorder chooses the address of each attempt of the Go client to connect. It is not part
// of clients/go so that tests with whole nodes can seed it.
package dialorder

import (
	"math/rand/v2"
	"slices"
)

// Seed returns the seed of a new Order. A test may replace it while no other test runs.
var Seed = rand.Uint64

// An Order tries addresses in rounds, each address once in a round. The order within a round is
// random, so the clients of a node that stops spread over the others. A round goes on after a
// connection has succeeded: a rolling restart of three nodes then leaves 7/12 of the clients on the
// fullest one, and a fresh choice each time would leave 5/8.
//
// One goroutine uses it.
type Order struct {
	// Hints are tried first, in their order. They are the addresses of the last bye.
	Hints []string

	all, untried []string
	last         string
	random       *rand.Rand // nil: each round has the order of all
}

// New returns an order of at least one address. With inOrder nothing is random.
func New(all []string, inOrder bool) *Order {
	o := &Order{all: all}
	if !inOrder {
		o.random = rand.New(rand.NewPCG(Seed(), 0))
	}
	return o
}

// Next returns the address to dial now.
func (o *Order) Next() (addr string) {
	if len(o.untried) == 0 {
		o.untried = slices.Clone(o.all)
	}
	switch {
	case len(o.Hints) > 0:
		addr, o.Hints = o.Hints[0], o.Hints[1:]
	case o.random == nil:
		addr, o.untried = o.untried[0], o.untried[1:]
	default:
		choices := without(slices.Clone(o.untried), o.last)
		if len(choices) == 0 {
			choices = o.untried
		}
		addr = choices[o.random.IntN(len(choices))]
	}
	if o.random != nil {
		o.untried, o.last = without(o.untried, addr), addr
	}
	return addr
}

func without(addrs []string, addr string) []string {
	return slices.DeleteFunc(addrs, func(other string) bool { return other == addr })
}
