package node

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication"
)

// A fourth voter joins and leaves the cluster during a storm. This happens only in storms that lose
// no disks, because a majority must agree on each change.

const fourthID bridge.NodeID = "n4"

type fourthVoter struct {
	node   int // its index in nodes; 0: it has not been started
	member bool
}

// changeMembers adds the fourth voter, or removes it. A change that takes too long is interrupted,
// and continued by the next call.
func (s *storm) changeMembers() {
	if s.loses {
		return
	}
	if s.fourth.node == 0 {
		s.startFourth()
	}
	for i := range stormVoters {
		if s.up(i) {
			s.changeOn(i, 5*time.Second)
			return
		}
	}
}

func (s *storm) startFourth() {
	cfg := s.nodes[0].cfg
	cfg.NodeID, cfg.Log = fourthID, testLog(s.t, "n4")
	host := s.net.Addr("n4")
	cfg.Listen, cfg.AdminListen, cfg.ClusterListen, cfg.ClusterAdvertise = host+":8080", host+":8081", host+":7070", host+":7070"
	cfg.Peers = append(slices.Clone(cfg.Peers), replication.Peer{ID: cfg.NodeID, Addr: cfg.ClusterListen})
	s.fourth.node = len(s.nodes)
	s.nodes, s.stopping = append(s.nodes, &aNode{cfg: cfg}), append(s.stopping, nil)
	s.newDisk(s.fourth.node)
	s.restart(s.fourth.node)
}

// changeOn requests the change from a node.
func (s *storm) changeOn(i int, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	asked, fourth := s.nodes[i].node, s.nodes[s.fourth.node].cfg
	if !asked.isUp() {
		return
	}
	quiet := func(string) {}
	if !s.fourth.member {
		err := asked.voter.AddMember(ctx, replication.Peer{ID: fourth.NodeID, Addr: fourth.ClusterListen}, quiet)
		s.note("%s adds n4: %v", s.name(i), err)
		s.fourth.member = err == nil
		s.fourthMayLackVote = s.fourthMayLackVote || err != nil
		return
	}
	err := asked.voter.RemoveMember(ctx, fourthID, quiet)
	s.note("%s removes n4: %v", s.name(i), err)
	if err != nil {
		s.fourthMayLackVote = true
		return
	}
	s.fourth.member = false
	if s.up(s.fourth.node) {
		s.kill(s.fourth.node)
	}
	s.stopped(s.fourth.node)
	s.newDisk(s.fourth.node) // a removed member must join as a new one
	s.restart(s.fourth.node)
}

// finishMembers adds the fourth voter at the end, if it was ever started.
func (s *storm) finishMembers() {
	for end := time.Now().Add(stormRecoveryTimeout); s.fourth.node > 0 && !s.fourth.member; time.Sleep(100 * time.Millisecond) {
		s.restartExited()
		if s.changeOn(0, stormRecoveryTimeout); time.Now().After(end) && !s.fourth.member {
			s.t.Errorf("n4 could not be added")
			return
		}
	}
}
