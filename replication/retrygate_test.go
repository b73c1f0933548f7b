package replication

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// If a node is down, the leader sends to it once, and again when the node is back. Before, the
// library tried every few milliseconds, and then less and less often, up to ten seconds apart. A
// node that came back after a minute was not ready for another ten seconds.
func TestEntriesWaitForANodeThatIsDown(t *testing.T) {
	var alive atomic.Bool
	stopped := make(chan struct{})
	var deposed atomic.Bool
	a := newRetryGate(func(bridge.NodeID) bool { return alive.Load() }, func() bool { return !deposed.Load() }, stopped)
	a.wait("b") // it has not failed yet
	a.sent("b", errors.New("refused"))
	waiting := func() chan struct{} {
		done := make(chan struct{})
		go func() { defer close(done); a.wait("b") }()
		return done
	}
	done := waiting()
	a.peersChanged() // somebody else came back
	select {
	case <-done:
		t.Fatal("it is tried again while it is down")
	case <-time.After(20 * time.Millisecond): // there is no event for what must not happen
	}
	alive.Store(true)
	a.peersChanged()
	<-done
	<-waiting() // it is there
	alive.Store(false)
	done = waiting()
	deposed.Store(true) // the gate checks this now and then
	<-done
	deposed.Store(false)
	done = waiting()
	close(stopped)
	<-done
	a.sent("b", nil)
	<-waiting()
}
