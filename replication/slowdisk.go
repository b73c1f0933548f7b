package replication

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/replication/election"
)

// A leader whose disk hangs gives up its leadership (disk.LogStore), but it cannot hand it over:
// the library's goroutine waits for the disk, and a hand-over would write. The others would only
// notice by their timers, and the first of them would ask the hanging node for its vote. So this
// node tells the node with the most advanced log to stand for election, as in a hand-over. Nothing
// was committed since the disk hung, so what the others said about their logs is still true. If it
// were not, that node would get no majority.
//
// If placement returned the leadership as soon as the disk works again, a disk that hangs now and
// then would interrupt its subscribers each time. So a node whose disk has hung gets no leaderships
// for a while: it tells the others the same as a node that is stopping. It keeps the groups that it
// still leads, and may be elected if no other node can lead a group.

// diskDistrust is how long a node gets no leaderships after its disk has hung.
const diskDistrust = 30 * time.Second

// slowDisk reports whether a write to any group's log hangs, or has hung within diskDistrust.
func (n *Node) slowDisk() bool {
	return slices.ContainsFunc(n.groups, func(g *group) bool { return g.log.HungWithin(diskDistrust) })
}

// spaceConfig says what happens while the disk is full. A write that waits for space counts as one that hangs.
func (n *Node) spaceConfig() disk.SpaceConfig {
	rarely := n.log.Sample(limiter.LogSampler(1, diskDistrust))
	return disk.SpaceConfig{
		Stopping: n.stopping,
		Waiting:  func(err error) { rarely.Warn().Err(err).Msg("the disk is full: the Raft log waits for space") },
		Failed:   func(err error) { n.fail(fmt.Errorf("the disk stays full: %w: make room in %s", err, n.cfg.Dir)) },
	}
}

// findSuccessors finds new leaders for the groups that this node led when its disk hung, until ctx
// ends. On a busy machine the others may not answer in time, or none may be able to lead at that
// moment. So they are asked again for a while.
func (n *Node) findSuccessors(ctx context.Context) {
	type search struct {
		term uint64 // the term that this node gave up, or a later one
		asks int    // how often to ask again: a count, because this process may stand still
	}
	due := map[bridge.GroupID]search{} // groups without a successor yet
	for {
		var again <-chan time.Time
		if len(due) > 0 {
			again = time.After(maxTakeoverPause)
		}
		select {
		case id := <-n.givenUp:
			due[id] = search{n.groups[id].raft.CurrentTerm(), int(takeoverLimit / maxTakeoverPause)}
		case <-again:
		case <-ctx.Done():
			return
		}
		views, _ := n.askViews(ctx)
		for id, s := range due {
			g := n.groups[id]
			term, leads := g.leaderTerm()
			elected := leads && term > s.term // its disk works again, and it was elected again
			s.asks--
			due[id] = s
			if elected || n.callSuccessor(ctx, g, s.term, views) || s.asks == 0 {
				// After the last attempt, Raft's timers decide.
				delete(due, id)
			}
		}
	}
}

// callSuccessor tells the node that is most suitable to lead a group to stand for election, or the
// next one if it refuses. It reports whether the search is over: a node has accepted, or another
// node leads already. Any node that answers may know that leader. The leader itself may be too busy
// to answer, and must not be deposed for that. gaveUp is the term that this node gave up, or a
// later one.
func (n *Node) callSuccessor(ctx context.Context, g *group, gaveUp uint64, views map[bridge.NodeID]election.View) bool {
	for _, v := range views {
		if int(g.id) >= len(v.Groups) {
			continue
		}
		if at := v.Groups[g.id]; at.Leader != "" && at.Leader != n.cfg.NodeID && at.Term >= bridge.Term(gaveUp) {
			return true
		}
	}
	var heirs []Peer
	for _, p := range election.Preference(g.id, n.voters(g.id)) {
		v, there := views[p.ID]
		reportsGroup := there && int(g.id) < len(v.Groups)
		mayLead := reportsGroup && !v.Draining && !v.Groups[g.id].NotCandidate
		if p.ID != n.cfg.NodeID && mayLead {
			heirs = append(heirs, p)
		}
	}
	slices.SortStableFunc(heirs, func(a, b Peer) int {
		x, y := views[a.ID].Groups[g.id], views[b.ID].Groups[g.id]
		switch {
		case x.Newer(y):
			return -1
		case y.Newer(x):
			return 1
		}
		return 0
	})
	for _, p := range heirs {
		if ctx.Err() != nil {
			return true
		}
		args := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		err := g.transport.TimeoutNow(raft.ServerID(p.ID), raft.ServerAddress(p.Addr), &args, &raft.TimeoutNowResponse{})
		log := n.log.Warn().Uint16("group", uint16(g.id)).Str("to", string(p.ID))
		if err == nil {
			log.Msg("the disk hangs: asked another node to lead")
			return true
		}
		log.Err(err).Msg("the disk hangs, and another node refused to lead")
	}
	return false
}
