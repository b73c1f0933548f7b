package replication

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A candidate with a complete log that has not noticed the recovery yet would lead without its entry. With five voters it
// can win the votes of those that have noticed.
func TestIncompleteLogVotesOnlyForARecoveringCandidate(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 2, 1)
		c.propose(0, "first")
		time.Sleep(5 * time.Second) // until both have the same log, and each other's views
		synctest.Wait()
		voter, candidate := c.nodes[0], c.peers[1].ID
		g := voter.groups[0]
		g.recovery.mu.Lock()
		g.recovery.state, g.recovery.mayVote = incompleteLog, true
		g.recovery.mu.Unlock()
		last, term := g.raft.LastIndex(), g.lastTerm()
		for _, tc := range []struct {
			isRecovering bool
			last         uint64
			want         bool
		}{{false, last, false}, {true, last, true}, {true, last - 1, false}} {
			v, _ := voter.views.Get(candidate)
			v.Groups = slices.Clone(v.Groups)
			v.Groups[0].Recovering = tc.isRecovering
			voter.views.Set(candidate, v)
			if got := g.recoveryAllowsVote(candidate, term, tc.last); got != tc.want {
				t.Errorf("a candidate with %d of %d entries, recovering %v, gets the vote: %v", tc.last, last, tc.isRecovering, got)
			}
		}
	})
}

// A candidate that has joined a recovery still owes its entry after a crash.
func TestJoinedRecoverySurvivesARestart(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 2, 1, func(_ int, c *Config) { c.RecoveryEntry = []byte("recovery") })
		c.propose(0, "first")
		c.stop(1, 0)
		time.Sleep(3 * time.Second) // until the other has lost its leadership
		r := &c.nodes[0].groups[0].recovery
		r.mu.Lock()
		r.state = joinedRecovery
		r.mu.Unlock()
		time.Sleep(2 * time.Second)
		c.stop(0, 0)
		c.start(0)
		if !c.nodes[0].groups[0].recovery.isActive() {
			t.Error("the node has forgotten the recovery")
		}
		c.start(1)
		eventually(t, "the recovery to end", func() bool { return !c.nodes[0].groups[0].recovery.isActive() })
	})
}
