package election

import "github.com/tidewire/tidewire/bridge"

// Recovery answers the questions about a group in which voters may have lost entries that they had acknowledged
// (recovery.go in package replication). It is a pure function of the nodes' views.
type Recovery struct {
	Group  bridge.GroupID
	Voters []bridge.NodeID
	// Views are those of the running nodes that this one reaches, and its own.
	Views map[bridge.NodeID]View
	// HasWaited means that this node no longer waits for voters that are down or cannot lead.
	HasWaited bool
}

// IsNeeded reports whether a voter is recovering, and the voters with complete logs neither have a leader nor are enough
// to elect one.
func (r Recovery) IsNeeded() bool {
	complete, recovering := 0, 0
	for id, s := range r.standings() {
		switch {
		case s.Leader == id && !s.Recovering:
			return false
		case s.Recovering:
			recovering++
		case !s.NotCandidate:
			complete++
		}
	}
	return recovering > 0 && 2*complete <= len(r.Voters)
}

// ReachesAll reports whether all voters have said how long their logs are.
func (r Recovery) ReachesAll() bool { return len(r.standings()) == len(r.Voters) }

// ReachesMajority reports whether enough voters for an election have said so.
func (r Recovery) ReachesMajority() bool { return 2*len(r.standings()) > len(r.Voters) }

// IsLongest reports whether no voter has a log that is more up to date than a candidate's. After the wait, voters that
// cannot lead do not count, such as one whose disk hangs.
func (r Recovery) IsLongest(candidate Standing) bool {
	for _, s := range r.standings() {
		if s.Newer(candidate) && !(r.HasWaited && s.NotCandidate) {
			return false
		}
	}
	return true
}

// HasAllEntries reports whether a log has everything that any voter still has. A log with only the first configuration
// does not count: whether a cluster is new is decided elsewhere (firststart.go in package replication).
//
// Fewer than two voters prove nothing. A node that is receiving the log knows no voters at first, and the log of a cluster
// that has grown begins with a configuration of one.
func (r Recovery) HasAllEntries(log Standing) bool {
	r.HasWaited = false // Voters that cannot lead count too.
	return log.Last > 1 && len(r.Voters) > 1 && r.ReachesAll() && r.IsLongest(log)
}

// IsRecovering reports whether a voter has said that, as leader, it would tell the state machine of the loss.
func (r Recovery) IsRecovering(id bridge.NodeID) bool { return r.standings()[id].Recovering }

func (r Recovery) standings() map[bridge.NodeID]Standing {
	out := make(map[bridge.NodeID]Standing, len(r.Voters))
	for _, id := range r.Voters {
		if v, ok := r.Views[id]; ok && int(r.Group) < len(v.Groups) {
			out[id] = v.Groups[r.Group]
		}
	}
	return out
}
