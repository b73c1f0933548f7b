package replication

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/election"
)

// eligibleNodes says which nodes of a test are eligible to lead. Outside tests, a node is eligible if
// it reaches Kafka.
type eligibleNodes []atomic.Bool

func (f eligibleNodes) option(i int, c *Config) {
	c.Fit = func(bridge.GroupID) bool { return f[i].Load() }
}

func (f eligibleNodes) all(eligible bool) {
	for i := range f {
		f[i].Store(eligible)
	}
}

func newFits(nodes int) eligibleNodes {
	f := make(eligibleNodes, nodes)
	f.all(true)
	return f
}

func (c *cluster) changes() (sum int64) {
	for _, n := range c.nodes {
		if n != nil {
			sum += n.LeaderChanges()
		}
	}
	return sum
}

// waitEligibility waits until these nodes, which must run, all have the wanted eligibility.
func (c *cluster) waitEligibility(g bridge.GroupID, want election.Eligibility, nodes ...int) {
	c.t.Helper()
	eventually(c.t, "the nodes know their eligibility", func() bool {
		return !slices.ContainsFunc(nodes, func(i int) bool { return c.nodes[i].eligibility.Of(g, time.Now()) != want })
	})
}

// rounds waits for n rounds of placement, which is enough for a hand-over. Tests use it where none
// may happen, because then there is no event to wait for.
func rounds(n int) {
	t := time.NewTimer(time.Duration(n) * placementEvery)
	<-t.C
}

// A coordinator that is cut off from Kafka hands over its leaderships. Before, it kept them for as
// long as the cut lasted, and its partitions delivered nothing.
func TestUnfitLeaderHandsOver(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFits(3)
		c := newCluster(t, 3, 6, inMemory, f.option)
		even := func() bool { return slices.Equal(c.spread(6), []int{2, 2, 2}) }
		c.seat(6)
		eventually(t, "two groups each", even)
		f[0].Store(false)
		eventually(t, "n0 leads nothing, the others as much as each other", func() bool { return slices.Equal(c.spread(6), []int{0, 3, 3}) })
		// It is given none back, although it is the first choice of two.
		changes := c.changes()
		rounds(3)
		if s := c.spread(6); s[0] != 0 || c.changes() != changes {
			t.Errorf("an ineligible node leads again: %v, %d changes", s, c.changes()-changes)
		}
		f[0].Store(true)
		eventually(t, "two groups each again", even)
	})
}

// If Kafka is down for all nodes, leaderships stay where they are, because no other node is better.
// They also stay if the nodes notice at different times that Kafka is down, or that it is back.
//
// The times may differ as much as election.IneligibleAfter and EligibleAfter allow.
func TestNobodyFitMovesNothing(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFits(3)
		c := newCluster(t, 3, 3, inMemory, f.option)
		even := func() bool { return slices.Equal(c.spread(3), []int{1, 1, 1}) }
		// notice changes the eligibility of one node after another, within the time that they have.
		notice := func(eligible bool, want election.Eligibility, within time.Duration, order ...int) {
			t.Helper()
			changes := c.changes()
			for _, i := range order {
				f[i].Store(eligible)
				pause := time.NewTimer(within * 3 / 10)
				<-pause.C
			}
			c.waitEligibility(0, want, 0, 1, 2)
			rounds(2)
			if !even() || c.changes() != changes {
				t.Errorf("with all eligible: %v: %v, %d changes", eligible, c.spread(3), c.changes()-changes)
			}
		}
		c.seat(3)
		eventually(t, "a group each", even)
		c.waitEligibility(0, election.Settled, 0, 1, 2)
		notice(false, election.Ineligible, election.IneligibleAfter, 0, 1, 2)
		notice(true, election.Settled, election.EligibleAfter, 1, 2, 0)
	})
}

// If the leader dies and the next node in the order is ineligible, the one after it becomes the leader.
func TestUnfitNodeDoesNotTakeOver(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFits(3)
		c := newCluster(t, 3, 1, inMemory, f.option)
		c.waitConnected()
		c.elect(0, 0)
		c.propose(0, "before")
		c.waitSame(0, 1)
		f[1].Store(false)
		eventually(t, "all know that n1 is ineligible", func() bool {
			return c.nodes[1].ineligible("n1", 0) && c.nodes[2].ineligible("n1", 0)
		})
		before := c.nodes[1].LeaderChanges()
		c.kill(0)
		if l := c.waitLeader(0); l != 2 || c.nodes[1].LeaderChanges() != before {
			t.Errorf("n%d leads, n1 has led %d times meanwhile", l, c.nodes[1].LeaderChanges()-before)
		}
	})
}

// A node without Config.Fit does not say whether it is eligible. It gets leaderships, but an ineligible leader
// prefers a node that is known to be eligible.
func TestNodeThatTellsNoFitness(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFits(3)
		c := newCluster(t, 3, 3, inMemory, func(i int, c *Config) {
			if i != 1 {
				f.option(i, c)
			}
		})
		c.seat(3)
		c.waitEligibility(0, election.Settled, 0, 2)
		f[2].Store(false)
		f[0].Store(false)
		c.waitEligibility(0, election.Ineligible, 0, 2)
		rounds(2)
		if l := c.leader(0); l != 0 {
			t.Errorf("n%d leads it: nobody was known to be eligible", l)
		}
		before := c.nodes[2].LeaderChanges()
		f[2].Store(true)
		// From n2, the group may go to n1, which is next in the order, because an eligible leader also
		// hands over to a node that does not say.
		eventually(t, "n2 takes what n0 led, although n1 is the next choice", func() bool {
			return c.nodes[2].LeaderChanges() == before+1 && c.leader(0) > 0
		})
	})
}
