package replication

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/election"
)

// Leaderships are spread evenly over the nodes (election.Seats). Each group has an order of
// preference among its voters: the members sorted by id, starting at the group's number, forwards
// in one round of groups and backwards in the next. The first choices spread the groups evenly. The
// second choices spread the groups of a dead node over the survivors.
//
// Once a second, the leader of a group checks whether another node should lead it. That node must
// have been alive for a while, must not be stopping, must follow this leader, have all but the
// latest entries, and be eligible (election.EligibilityTracker). A leader that becomes ineligible
// hands over to such a node at once. If there is none it keeps the group, and the leaderships are
// spread again when a node is eligible. A hand-over takes milliseconds: the library brings the other
// node up to date and lets it campaign.
//
// Nodes that reach all living nodes are preferred (election.Connectivity), and nodes that lack
// topics are avoided (coverage.go).
const (
	// placementEvery is the period of checking the leaderships.
	placementEvery = time.Second
	// placementLag is how many entries the next leader may lack.
	placementLag = 64
	// placementPause is how long a group stays where it is after a hand-over failed.
	placementPause = 2 * time.Second
)

// place moves leaderships until ctx ends or this node drains.
func (n *Node) place(ctx context.Context) {
	t := time.NewTicker(placementEvery)
	defer t.Stop()
	paused := map[bridge.GroupID]time.Time{}
	for {
		n.checkCaughtUp()
		n.endRecoveries()
		n.refreshViews(ctx)
		n.updateRecoveries()
		n.connectivity.Update(time.Now(), idsOf(n.members.all()), n.freshViews())
		for _, g := range n.groups {
			if ctx.Err() != nil || n.draining.Load() {
				return
			}
			if until, ok := paused[g.id]; ok && time.Now().Before(until) {
				continue
			}
			to, ok := n.betterLeader(g)
			if !ok {
				continue
			}
			if err := g.transferTo(to); err != nil {
				paused[g.id] = time.Now().Add(placementPause)
				n.log.Debug().Err(err).Msg("cannot hand over a leadership")
			}
		}
		select {
		case <-t.C:
		case <-n.placeNow:
		case <-n.recoveryTimer():
		case <-ctx.Done():
			return
		}
	}
}

// refreshViews asks the peers for their views.
func (n *Node) refreshViews(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, placementEvery)
	defer cancel()
	askAll(n.reachable(), func(id bridge.NodeID) (election.View, error) {
		v, err := n.peers.groups(ctx, id)
		if err == nil {
			n.views.Set(id, v)
		}
		return v, err
	})
}

// freshViews returns the views of this node and of all nodes that it reaches.
func (n *Node) freshViews() map[bridge.NodeID]election.View {
	out := map[bridge.NodeID]election.View{n.cfg.NodeID: n.ownView()}
	for _, id := range n.members.others() {
		if v, ok := n.views.Get(id); ok && n.PeerAlive(id) {
			out[id] = v
		}
	}
	return out
}

// betterLeader returns the node that should lead g instead of this one, if there is one now.
func (n *Node) betterLeader(g *group) (Peer, bool) {
	if g.raft.State() != raft.Leader {
		return Peer{}, false
	}
	s := election.Seats{Now: map[bridge.GroupID]bridge.NodeID{}, Candidates: map[bridge.GroupID][]bridge.NodeID{}}
	for _, other := range n.groups {
		id, _ := other.leader()
		s.Now[other.id] = id
		for _, p := range election.Preference(other.id, n.voters(other.id)) {
			// The leader of another group keeps it or hands it over itself, whatever this node
			// knows about it.
			if n.mayLead(p.ID, other.id) || p.ID == id && id != n.cfg.NodeID {
				s.Candidates[other.id] = append(s.Candidates[other.id], p.ID)
			}
		}
		s.Candidates[other.id] = n.connectivity.Prefer(time.Now(), s.Candidates[other.id])
	}
	to, ok := s.Assign()[g.id]
	if !ok || to == n.cfg.NodeID {
		return Peer{}, false
	}
	v, known := n.views.Get(to)
	if !known || v.Groups[g.id].Leader != n.cfg.NodeID || v.Groups[g.id].Last+placementLag < g.raft.LastIndex() {
		return Peer{}, false
	}
	for _, p := range n.voters(g.id) {
		if p.ID == to {
			return p, true
		}
	}
	return Peer{}, false
}

// mayLead reports whether another node may get a group, or this node may keep it.
func (n *Node) mayLead(id bridge.NodeID, g bridge.GroupID) bool {
	since, ineligible := n.eligibility.IneligibleSince(g, time.Now())
	// A node without a vote in group 0 is being added or removed (change.go). A group that it gets
	// now would have to move again.
	if _, voter, in := n.groups[0].members.Load().find(id); in && !voter {
		return false
	}
	if id == n.cfg.NodeID {
		return !ineligible
	}
	age, alive := n.aliveFor(id)
	v, known := n.views.Get(id)
	isUpLongEnough := alive && age >= n.cfg.MinUptime
	reportsGroup := known && int(g) < len(v.Groups)
	if !isUpLongEnough || !reportsGroup || v.Draining {
		return false
	}
	if !n.servesEnough(id, g) || v.Groups[g].Recovering {
		return false
	}
	switch v.Groups[g].Fitness {
	case election.Settled:
		// An older view may be from before that node lost the same service.
		return !ineligible || v.At.After(since)
	case election.Unknown:
		return !ineligible
	}
	return false
}

// Drain hands all leaderships of this node to other nodes, and prevents new ones. It returns when
// this node leads nothing. It returns an error that names the remaining groups if ctx ends, or if
// for successorTimeout no node could take them because all others are down or stopping too. A cluster
// of one keeps its leaderships.
func (n *Node) Drain(ctx context.Context) error {
	n.draining.Store(true)
	if n.members.alone() {
		return nil
	}
	var wg sync.WaitGroup
	for _, g := range n.groups {
		wg.Go(func() { n.drain(ctx, g) })
	}
	wg.Wait()
	var left []bridge.GroupID
	for _, g := range n.groups {
		if g.raft.State() == raft.Leader {
			left = append(left, g.id)
		}
	}
	if len(left) > 0 {
		err := ctx.Err()
		if err == nil {
			err = ErrNoSuccessor
		}
		return fmt.Errorf("this node still leads groups %v: %w", left, err)
	}
	return nil
}

// successorTimeout is how long a draining node waits for another that can lead.
const successorTimeout = 500 * time.Millisecond

// ErrNoSuccessor: the other nodes are down or stopping too, as when a whole cluster is stopped.
var ErrNoSuccessor = errors.New("no other node can lead the groups")

func (n *Node) drain(ctx context.Context, g *group) {
	aloneSince := time.Now() // since when no node could take the group
	for try := 0; ctx.Err() == nil && g.raft.State() == raft.Leader; try++ {
		var to, ineligible []Peer
		for _, p := range election.Preference(g.id, n.voters(g.id)) {
			switch v, _ := n.views.Get(p.ID); {
			case p.ID == n.cfg.NodeID || !n.PeerAlive(p.ID) || v.Draining:
			case n.ineligible(p.ID, g.id) || !n.servesEnough(p.ID, g.id):
				ineligible = append(ineligible, p)
			default:
				to = append(to, p)
			}
		}
		to = append(to, ineligible...) // better than no node
		if len(to) > 0 {
			if err := g.transferTo(to[try%len(to)]); err == nil {
				return
			}
			aloneSince = time.Now()
		} else if time.Since(aloneSince) > successorTimeout {
			return
		}
		_ = mono.Sleep(ctx, 20*time.Millisecond)
	}
}
