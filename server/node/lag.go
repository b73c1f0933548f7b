package node

import (
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// lagGrace is how long a ready node may go without being caught up. A leader's report can overtake its last entries, or
// come late, so a busy node is often behind for a moment. If that failed /readyz, a load balancer would take nodes away just
// when all are needed. A voter gets three reports in this time.
const lagGrace = 3 * time.Second

// A lagTracker tells a node that keeps up with the Raft logs from one that falls behind. It is safe for concurrent use.
type lagTracker struct {
	mu         sync.Mutex
	caughtUpAt time.Time // zero: the node has not caught up since its start, or since it lost a leader
}

// observe returns what the node lacks of the logs, or nothing if it was caught up within lagGrace. It must be called several
// times between two reports of a leader, because probes alone would miss the moments in which the node is caught up.
func (l *lagTracker) observe(c cluster) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	isCaughtUp, missing := c.CaughtUp()
	switch {
	case isCaughtUp:
		l.caughtUpAt = time.Now()
	case c.Isolated() != "" || slices.ContainsFunc(c.Groups(), hasNoLeader):
		l.caughtUpAt = time.Time{} // No entries are on their way, so this is no lag.
	}
	if time.Since(l.caughtUpAt) < lagGrace {
		return nil
	}
	return missing
}

func hasNoLeader(g bridge.GroupStatus) bool { return g.Leader == "" }
