package node

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A node that is cut off from the others gets no more records and cannot accept publishes, and its
// clients cannot know that. So after TIDEWIRE_ISOLATION_GRACE it sends them to other nodes. It
// accepts no clients until it is connected again and has caught up. replication/isolation.go
// defines when a node is cut off.

const (
	// isolationCheckEvery is the period of checking.
	isolationCheckEvery = 100 * time.Millisecond
	// isolated is the reason that clients get.
	isolated = "isolated"
)

// watchIsolation sends clients to other nodes and accepts them again, until ctx ends.
func (n *Node) watchIsolation(ctx context.Context) {
	w := isolation{grace: n.cfg.IsolationGrace}
	for mono.Sleep(ctx, isolationCheckEvery) == nil {
		n.lag.observe(n.replication) // A timer of its own would wake an idle node more often.
		why := n.replication.Isolated()
		switch w.observe(time.Now(), why != "", w.left && len(n.lacks(missingNow)) == 0) {
		case leave:
			n.log.Warn().Str("why", why).Msg("partitioned from the other nodes")
			n.edge.SetNotServing(isolated)
		case comeBack:
			n.log.Info().Msg("connected to the other nodes again")
			n.edge.SetNotServing("")
		}
	}
}

// isolation decides when a node's clients must leave and when they may return.
type isolation struct {
	grace time.Duration
	since time.Time // when it was cut off, or connected again; zero: no change is due
	left  bool
}

type move int

const (
	stay move = iota
	leave
	comeBack
)

// observe evaluates one observation. Clients may return when the node is ready. If it is connected
// again but does not get ready within the grace period, it has another problem, such as a group
// without a leader anywhere. Then it serves clients again, as other nodes with that problem do.
func (w *isolation) observe(now time.Time, cutOff, ready bool) move {
	if cutOff == w.left {
		w.since = time.Time{}
		return stay
	}
	if w.since.IsZero() {
		w.since = now
	}
	if now.Sub(w.since) < w.grace && !(w.left && ready) {
		return stay
	}
	w.since = time.Time{}
	w.left = !w.left
	if w.left {
		return leave
	}
	return comeBack
}
