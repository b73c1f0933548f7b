package node

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Machines lose power, and with it the entries that their nodes had acknowledged and not synced. Unless Kafka removes
// records or disks are lost too, package verify is not told: clients must notice nothing but a pause.
func TestStormOfPowerCuts(t *testing.T) {
	simnet.Seeds(t, 2, func(t *testing.T, seed uint64) {
		s := newStorm(t, seed, false)
		s.faults, s.nonvotersMayExit = powerFaults, true
		s.run()
	})
}

var powerFaults = []func(*storm){
	(*storm).cutOne, (*storm).cutOne, (*storm).cutTwo, (*storm).cutTwo, (*storm).cutAll, (*storm).cutAll,
	(*storm).cutBehindIsolated, (*storm).cutAfterElection, (*storm).toggleWriteBehind,
	(*storm).killNode, (*storm).stopNode, (*storm).killAll, (*storm).loseDisk,
	(*storm).copyDisks, (*storm).restoreElsewhere, (*storm).removeRecords,
	(*storm).isolateNode, (*storm).holdOneDirection, (*storm).slowDown, (*storm).isolateKafka, (*storm).movePartition,
	(*storm).revokeTokens, (*storm).growTopic, (*storm).changeMembers,
}

// restartExited does what a supervisor does for a node without a vote that was ahead of all voters.
func (s *storm) restartExited() {
	for i, a := range s.nodes {
		if s.nonvotersMayExit && i >= stormVoters && s.up(i) && len(a.done) > 0 {
			s.stop(i)
			s.restart(i)
		}
	}
}

// awaitUnsynced mostly waits until a cut would lose something. Otherwise most cuts would hit a cluster that is still
// recovering from the one before.
func (s *storm) awaitUnsynced() {
	for end := time.Now().Add(s.upTo(2 * longest)); time.Now().Before(end); time.Sleep(70 * time.Millisecond) {
		for i := range stormVoters {
			if s.up(i) && len(s.unsyncedFiles(i)) > 0 {
				return
			}
		}
	}
}

func (s *storm) cutOne() { s.cutSoon(s.rng.Perm(len(s.nodes))[:1]) }
func (s *storm) cutTwo() { s.cutSoon(s.rng.Perm(stormVoters)[:2]) }

// cutAll spares the edge, which is then ahead of all voters.
func (s *storm) cutAll() { s.cutSoon(s.rng.Perm(stormVoters)) }

// cutBehindIsolated cuts the power of the voters that have committed entries without the third.
func (s *storm) cutBehindIsolated() {
	s.awaitUnsynced()
	voters, d := s.rng.Perm(stormVoters), s.upTo(longest/8)
	s.note("%s is isolated for %v", s.name(voters[0]), 2*d)
	s.net.Isolate(s.name(voters[0]), 2*d)
	s.pause(d + 1)
	s.cutPowerOf(voters[1 : 2+s.rng.IntN(2)])
}

// cutAfterElection cuts the power just after the first records of a new leader epoch of Kafka.
func (s *storm) cutAfterElection() {
	s.awaitUnsynced()
	s.movePartition()
	s.pause(longest / 8)
	s.cutPowerOf(s.rng.Perm(stormVoters))
}

func (s *storm) cutSoon(nodes []int) {
	s.awaitUnsynced()
	s.cutPowerOf(nodes)
}

// cutPowerOf ends nodes at the same moment, and starts most of them again at once.
func (s *storm) cutPowerOf(nodes []int) {
	for _, i := range nodes {
		if s.up(i) {
			s.nodes[i].proc.Kill()
		}
	}
	for _, i := range nodes {
		if s.up(i) {
			s.kill(i)
		}
	}
	for _, i := range nodes {
		s.stopped(i)
		keep := max(0, 2*s.rng.Float64()-1)
		s.note("%s loses power, and keeps %.0f%% of what it had not synced", s.name(i), 100*keep)
		s.losePageCache(i, keep)
	}
	for _, i := range nodes {
		if s.rng.IntN(4) > 0 {
			s.pause(longest / 8)
			s.restart(i)
		}
	}
}

// toggleWriteBehind changes the setting of a voter for its next start.
func (s *storm) toggleWriteBehind() {
	i := s.rng.IntN(stormVoters)
	s.stopped(i)
	s.nodes[i].cfg.WriteBehind = !s.nodes[i].cfg.WriteBehind
	s.note("%s will have write-behind: %v", s.name(i), s.nodes[i].cfg.WriteBehind)
}

// restoreElsewhere restores the copies on other machines, where they look like disks that have lost power.
func (s *storm) restoreElsewhere() {
	if s.copies == nil || !s.loses {
		return
	}
	s.restoreDisks()
	for i := range stormVoters {
		s.losePageCache(i, 1)
	}
}

// removeRecords makes Kafka lose records. The cluster cannot give them their positions again after a power cut.
func (s *storm) removeRecords() {
	if !s.loses {
		return
	}
	s.driver.Forgetting()
	if s.rng.IntN(2) == 0 {
		s.deleteRecords()
	} else {
		s.recreateTopic()
	}
}
