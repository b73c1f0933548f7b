package replication

import (
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A pausedMachine applies nothing until resumed is closed.
type pausedMachine struct {
	*toy
	resumed <-chan struct{}
}

func (m pausedMachine) Apply(g bridge.GroupID, term bridge.Term, index uint64, entry []byte, appended time.Time) any {
	<-m.resumed
	return m.toy.Apply(g, term, index, entry, appended)
}

// restartPaused commits an entry, and restarts all voters with machines that wait for resume.
func (c *cluster) restartPaused() (resume func()) {
	c.propose(0, "old")
	c.waitSame(0, 1)
	for i := range c.nodes {
		c.kill(i)
	}
	resumed := make(chan struct{})
	for i := range c.nodes {
		c.startWith(i, func(m *toy) bridge.StateMachine { return pausedMachine{m, resumed} })
	}
	return sync.OnceFunc(func() { close(resumed) })
}

type catchingUp interface {
	CaughtUp() (bool, []string)
	HasCaughtUp(bridge.GroupID) bool
}

func TestNoNodeIsCaughtUpBeforeItHasAppliedTheLog(t *testing.T) {
	for name, voters := range map[string]int{"one voter": 1, "three voters": 3} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				c := newCluster(t, voters, 1, inMemory, withEdges)
				resume := c.restartPaused()
				defer resume()
				all := map[catchingUp]*toy{}
				for i, n := range c.nodes {
					eventually(t, "there is a leader", func() bool { _, ok := n.Leader(0); return ok })
					all[n] = c.toys[i]
				}
				for step := range 100 { // Views are exchanged several times in these ten seconds.
					// The edge comes later. A voter that admitted it would wait for the machine's mutex, and stop virtual time.
					if step == 50 {
						e := c.edge("e1", nil)
						all[e] = e.toy
					}
					time.Sleep(100 * time.Millisecond)
					for n := range all {
						if ok, _ := n.CaughtUp(); ok || n.HasCaughtUp(0) {
							t.Fatalf("a %T is caught up before it has applied an entry", n)
						}
					}
				}
				resume()
				for n, machine := range all {
					eventually(t, "it has caught up once", func() bool { return n.HasCaughtUp(0) })
					if len(machine.applied(0)) == 0 {
						t.Errorf("a %T has caught up without the entry", n)
					}
					eventually(t, "it is caught up", func() bool { ok, _ := n.CaughtUp(); return ok })
				}
			})
		})
	}
}

func TestANodeHasStillCaughtUpWhenItsGroupLosesItsLeader(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, inMemory, withEdges)
		nodes := []catchingUp{c.nodes[0], c.edge("e1", nil)}
		for _, n := range nodes {
			eventually(t, "it is caught up", func() bool { ok, _ := n.CaughtUp(); return ok })
		}
		c.kill(1)
		c.kill(2)
		for _, n := range nodes {
			eventually(t, "it has no leader", func() bool { ok, _ := n.CaughtUp(); return !ok })
			if !n.HasCaughtUp(0) {
				t.Errorf("a %T would refuse its clients", n)
			}
		}
	})
}
