package replication

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/replication/election"
)

// With write-behind, a voter that does not stop cleanly may lose the last entries that it has acknowledged
// (disk/writebehind.go). They have only records, which Kafka still has. But clients may have positions for these
// records, so the state machine must learn of the loss before it gives out other positions. These rules see to that:
//
//  1. After any unclean stop, a log counts as incomplete. Its voter neither votes nor stands for election, so the
//     voters with complete logs elect a leader that has every committed entry.
//  2. If those are no majority, it takes part once it reaches all voters, or after a wait: twice NewcomerWait if
//     the machine was rebooted, and else crashWait, because the log is then almost surely complete. It supports
//     only the longest log that it knows, so nothing is lost that a reachable voter has.
//  3. It votes only for a candidate that is recovering too. A voter with a complete log therefore joins the recovery
//     when it sees that one is needed.
//  4. A leader that is recovering commits Config.RecoveryEntry before StateMachine.Lead starts.
//  5. A voter's recovery ends when it has committed that entry, or has caught up with a leader that is not recovering.
//     So it is repeated until the entry is in the log.
//
// After the loss of a minority, rules 1 and 5 suffice, and the log gets no such entry.
type recovery struct {
	storing  chanLock // held by storeRecovery, and guards isStored
	isStored bool

	mu    sync.Mutex
	state recoveryState
	// mayVote and mayLead are what rule 2 allowed at the last refresh of the views.
	mayVote, mayLead bool
	// target is the first status that this recovery has seen of the current leader.
	target bridge.GroupStatus
}

const (
	// crashWait gives a restarted process the time to connect to the voters that are running.
	crashWait = 200 * time.Millisecond
	// recoveryEvery is the period of refreshing the views while a recovery is about to end.
	recoveryEvery = 50 * time.Millisecond
)

type recoveryState uint8

const (
	notRecovering recoveryState = iota
	joinedRecovery
	incompleteLog
)

func (r *recovery) current() recoveryState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

func (r *recovery) isActive() bool { return r.current() != notRecovering }

func (r *recovery) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state, r.target = notRecovering, bridge.GroupStatus{}
}

// hasCaughtUp reports whether this node has applied what a leader's log had when it first saw that. Later entries do not
// count, because a follower under steady load never reaches the newest one.
func (r *recovery) hasCaughtUp(leader bridge.GroupStatus, applied uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.target.Term != leader.Term {
		r.target = leader
	}
	return applied >= r.target.Last
}

// allows reports whether rules 1 and 2 let this node vote, and stand for election.
func (r *recovery) allows() (vote, lead bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state != incompleteLog || r.mayVote, r.state != incompleteLog || r.mayLead
}

// update applies rules 2 and 3. It reports whether an election may succeed now that could not before.
func (r *recovery) update(views election.Recovery, own election.Standing) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == notRecovering && views.IsNeeded() {
		r.state = joinedRecovery
		return true
	}
	mayVote := r.state == incompleteLog && (views.HasWaited || views.IsNeeded() && views.ReachesAll())
	changed = mayVote && !r.mayVote
	r.mayVote, r.mayLead = mayVote, mayVote && views.IsLongest(own)
	return changed
}

// recoveryViews returns the views of this node and of the nodes that it reaches, except those from before a node's
// restart: that may have ended its part in a recovery.
func (n *Node) recoveryViews() map[bridge.NodeID]election.View {
	views := n.freshViews()
	maps.DeleteFunc(views, func(id bridge.NodeID, v election.View) bool {
		age, _ := n.aliveFor(id)
		return id != n.cfg.NodeID && time.Since(v.At) > age
	})
	return views
}

func (g *group) recoveryWith(views map[bridge.NodeID]election.View) election.Recovery {
	n := g.node
	r := election.Recovery{Group: g.id, Voters: idsOf(n.voters(g.id)), Views: views}
	waited := time.Since(n.newcomer.started)
	r.HasWaited = waited >= 2*n.cfg.NewcomerWait || !n.wasRebooted && waited >= crashWait && r.IsNeeded() && r.ReachesMajority()
	return r
}

// recoveryTimer returns a channel that asks for the next refresh of the views, or nil if no recovery waits for one.
func (n *Node) recoveryTimer() <-chan time.Time {
	for _, g := range n.groups {
		_, hasLeader := g.leader()
		if g.recovery.isActive() && (hasLeader || time.Since(n.newcomer.started) < takeoverLimit) {
			return time.After(recoveryEvery)
		}
	}
	return nil
}

// hurryRecovery asks for a refresh of the views if a group without a leader may be waiting for rules 2 and 3. It reports
// whether a voter is still within crashWait: an election would fail now, and delay the next one.
func (g *group) hurryRecovery(views map[bridge.NodeID]election.View) (isTooEarly bool) {
	r := g.recoveryWith(views)
	if !r.IsNeeded() {
		return false
	}
	select {
	case g.node.placeNow <- struct{}{}:
	default:
	}
	return !r.ReachesAll() && slices.ContainsFunc(r.Voters, func(id bridge.NodeID) bool {
		age, isAlive := g.node.aliveFor(id)
		return isAlive && age < crashWait+recoveryEvery && r.IsRecovering(id)
	})
}

// updateRecoveries is called after each refresh of the views.
func (n *Node) updateRecoveries() {
	views := n.recoveryViews()
	for _, g := range n.groups {
		// A leader that was elected without this node's part in a recovery has a complete log.
		if g.raft.State() == raft.Leader {
			continue
		}
		if g.recovery.update(g.recoveryWith(views), views[n.cfg.NodeID].Groups[g.id]) {
			n.takeover.checkSoon()
		}
	}
}

// endRecoveries applies rule 5, with the views of the last refresh.
func (n *Node) endRecoveries() {
	for _, g := range n.groups {
		leader, ok := g.leader()
		if !ok || !g.recovery.isActive() {
			continue
		}
		if leader == n.cfg.NodeID {
			if g.leadership.runningTerm.Load() == g.raft.CurrentTerm() { // It joined just after its election.
				g.recovery.end()
			}
			continue
		}
		v, known := n.views.Get(leader)
		if !known || int(g.id) >= len(v.Groups) {
			continue
		}
		s := v.Groups[g.id]
		if s.Leader == leader && !s.Recovering && uint64(s.Term) == g.raft.CurrentTerm() && g.recovery.hasCaughtUp(s.GroupStatus, g.raft.AppliedIndex()) {
			g.recovery.end()
		}
	}
}

// recoveryAllowsVote applies rules 1 to 3 to a candidate whose log ends with an entry.
func (g *group) recoveryAllowsVote(candidate bridge.NodeID, lastTerm, last uint64) bool {
	if g.recovery.current() != incompleteLog {
		return true
	}
	mayVote, _ := g.recovery.allows()
	views := g.recoveryWith(g.node.recoveryViews())
	log := election.Standing{LastTerm: lastTerm, GroupStatus: bridge.GroupStatus{Last: last}}
	return mayVote && views.IsLongest(log) && views.IsRecovering(candidate)
}

// commitRecovery applies rule 4, and waits as barrier does.
func (g *group) commitRecovery() error {
	if !g.recovery.isActive() {
		return nil
	}
	n := g.node
	if n.cfg.RecoveryEntry != nil {
		if err := g.proposals.await(func() raft.Future { return g.raft.Apply(n.cfg.RecoveryEntry, n.cfg.WriteTimeout) }); err != nil {
			return err
		}
		n.log.Warn().Uint16("group", uint16(g.id)).
			Msg("a majority of the voters crashed, lost power or was down: any records that the log has lost are read from Kafka again")
	}
	g.recovery.end()
	return nil
}

// keyJoinedRecovery is in the group's stable store. It is 1 while the node's state is joinedRecovery.
var keyJoinedRecovery = []byte("JoinedRecovery")

// loadRecovery sets the state with which a group starts.
func (g *group) loadRecovery() {
	joined, _ := g.stores.Stable.GetUint64(keyJoinedRecovery) // Some stores report a missing key as an error.
	g.recovery.storing, g.recovery.isStored = newChanLock(), joined == 1
	switch {
	case g.node.dir.WasUnclean():
		g.recovery.state = incompleteLog
	case g.recovery.isStored:
		g.recovery.state = joinedRecovery
	}
}

// storeRecovery stores whether this node has joined a recovery. A candidate calls it before it asks for votes. Otherwise a
// leader that crashes before rule 4 could be elected again without that duty, because of its first entry.
func (g *group) storeRecovery() error {
	r := &g.recovery
	r.storing.Lock()
	defer r.storing.Unlock()
	hasJoined, value := r.current() == joinedRecovery, uint64(0) // The folder itself shows an incomplete log.
	if hasJoined == r.isStored {
		return nil
	}
	if hasJoined {
		value = 1
	}
	if err := disk.NewStableStore(g.stores.Stable, g.log).SetUint64(keyJoinedRecovery, value); err != nil {
		return err
	}
	r.isStored = hasJoined
	return nil
}

func (n *Node) hasIncompleteLog() bool {
	return slices.ContainsFunc(n.groups, func(g *group) bool { return g.recovery.current() == incompleteLog })
}
