package node

import (
	"context"
	"fmt"
	"path/filepath"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// stormFaults are the faults of a storm. One that is listed twice happens twice as often.
var stormFaults = []func(*storm){
	(*storm).killNode, (*storm).killNode, (*storm).stopNode, (*storm).loseDisk,
	(*storm).killAll, (*storm).copyDisks, (*storm).restoreDisks, (*storm).loseAllDisks,
	(*storm).isolateNode, (*storm).holdOneDirection, (*storm).slowDown,
	(*storm).isolateKafka, (*storm).holdBroker, (*storm).movePartition, (*storm).holdRegistry,
	(*storm).revokeTokens, (*storm).growTopic, (*storm).deleteRecords, (*storm).recreateTopic,
	(*storm).changeMembers,
}

// longest is the longest duration of a fault that ends by itself.
const longest = 4 * time.Second

// fault chooses a fault by the seed. If it picks a node that is down, it starts that node instead.
func (s *storm) fault() {
	if i := s.rng.IntN(len(s.nodes)); !s.up(i) {
		s.restart(i)
		return
	}
	s.faults[s.rng.IntN(len(s.faults))](s)
}

// mend ends the faults that do not end by themselves.
func (s *storm) mend() {
	for i := range s.nodes {
		if !s.up(i) {
			s.restart(i)
		}
		for j := range s.nodes {
			s.net.Slow(s.name(i), s.name(j), 0)
		}
	}
}

func (s *storm) up(i int) bool     { return s.stopping[i] == nil && s.nodes[i].cancel != nil }
func (s *storm) name(i int) string { return string(s.nodes[i].cfg.NodeID) }

// anyNode returns a node that is up, or -1.
func (s *storm) anyNode() int {
	for _, i := range s.rng.Perm(len(s.nodes)) {
		if s.up(i) {
			return i
		}
	}
	return -1
}

func (s *storm) restart(i int) {
	s.stopped(i)
	s.note("%s starts", s.name(i))
	s.start(i)
}

// stopped waits until a node that was told to stop has ended, because it may still write to its
// disk.
func (s *storm) stopped(i int) {
	if s.stopping[i] != nil {
		<-s.stopping[i]
		s.stopping[i] = nil
	}
}

func (s *storm) killNode() {
	if i := s.anyNode(); i >= 0 {
		s.note("%s is killed", s.name(i))
		s.kill(i)
	}
}

func (s *storm) stopNode() {
	if i := s.anyNode(); i >= 0 {
		s.note("%s is told to stop", s.name(i))
		stopped := make(chan struct{})
		s.stopping[i] = stopped
		go func() { s.stop(i); close(stopped) }()
	}
}

// loseDisk kills a voter and removes its disk, but only while the others have everything: a cluster
// that loses more may lose data.
func (s *storm) loseDisk() {
	for i := range s.nodes {
		if !s.up(i) || s.nodes[i].node.notReady() != nil {
			return
		}
	}
	i := s.rng.IntN(stormVoters)
	s.note("%s is killed and loses its disk", s.name(i))
	s.kill(i)
	s.newDisk(i)
	s.restart(i)
	s.waitReady()
	s.note("all are ready")
}

func (s *storm) newDisk(i int) { s.nodes[i].cfg.DataDir = filepath.Join(s.t.TempDir(), "data") }

func (s *storm) killAll() {
	s.note("all nodes are killed")
	for i := range s.nodes {
		if s.up(i) {
			s.kill(i)
		}
		s.stopped(i)
	}
}

// copyDisks copies the disks of the voters, but only when the cluster has started the topic.
// Otherwise restoring the copies would be a loss of all disks.
func (s *storm) copyDisks() {
	if !s.started() {
		return
	}
	s.note("the disks are copied")
	synctest.Wait()
	s.copies = nil
	for i := range stormVoters {
		s.copies = append(s.copies, s.image(s.nodes[i].cfg.DataDir))
	}
}

// forget notes that the cluster may have lost what it has committed.
func (s *storm) forget() {
	s.driver.Forgetting()
	s.revoked = nil
}

func (s *storm) restoreDisks() {
	if s.copies == nil || !s.loses {
		return
	}
	s.killAll()
	s.note("their disks are restored from the copies")
	s.forget()
	for i, dir := range s.copies {
		s.nodes[i].cfg.DataDir = s.image(dir)
	}
}

func (s *storm) loseAllDisks() {
	if !s.loses || !s.committed() {
		return
	}
	s.killAll()
	s.note("their disks are lost")
	s.forget()
	s.emptied = true
	for i := range stormVoters {
		s.newDisk(i)
	}
}

// committed reports whether the consumer group has commits of the topic. Kafka deletes them with
// the topic, and accepts new ones when all members have joined the group. Added partitions need no
// commits: they are read from their first record.
func (s *storm) committed() bool {
	group := s.fake.GroupInfo(s.group)
	for p := range int32(stormPartitions) {
		if group == nil || group.Commits[stormTopic][p].Metadata == "" {
			return false
		}
	}
	return true
}

// started reports whether the disks of the cluster say where it reads the topic.
func (s *storm) started() bool {
	if !s.emptied {
		return true
	}
	i, n := s.anyNode(), 0
	if i < 0 || !s.nodes[i].node.isUp() {
		return false
	}
	for _, p := range s.nodes[i].node.bridge.PartitionStatuses() {
		if p.Topic == stormTopic && p.Partition < stormPartitions {
			n++
		}
	}
	return n == stormPartitions
}

func (s *storm) isolateNode() {
	i, d := s.rng.IntN(len(s.nodes)), s.upTo(longest)
	s.note("%s is isolated for %v", s.name(i), d)
	s.net.Isolate(s.name(i), d)
}

func (s *storm) holdOneDirection() {
	i, j, d := s.rng.IntN(len(s.nodes)), s.rng.IntN(len(s.nodes)), s.upTo(longest)
	s.note("nothing gets from %s to %s for %v", s.name(i), s.name(j), d)
	s.net.Hold(s.name(i), s.name(j), d)
}

func (s *storm) slowDown() {
	i, j, d := s.rng.IntN(len(s.nodes)), s.rng.IntN(len(s.nodes)), s.upTo(longest/40)
	s.note("everything takes %v from %s to %s", d, s.name(i), s.name(j))
	s.net.Slow(s.name(i), s.name(j), d)
}

// revokeTokens revokes the tokens of a user on any node.
func (s *storm) revokeTokens() {
	i := s.anyNode()
	if i < 0 {
		return
	}
	now, node := time.Now(), s.nodes[i].node
	token := bridge.Token{Subject: fmt.Sprintf("user-%d", len(s.lines)), IssuedAt: now}
	r := bridge.Revocation{By: bridge.BySubject, Value: token.Subject, At: now.UnixMilli(), Until: now.Add(time.Hour).UnixMilli()}
	err := node.bridge.Revoke(context.Background(), r)
	s.note("%s revokes the tokens of %s: %v", s.name(i), token.Subject, err)
	if err == nil {
		s.revoked = append(s.revoked, token)
	}
}

// compact removes the records of stormState that newer ones have replaced.
func (s *storm) compact() {
	if !s.loses {
		return
	}
	s.note("Kafka compacts")
	s.fake.Compact()
	ends := map[int32]int64{}
	for _, p := range s.fake.PartitionInfos(stormState) {
		ends[p.Partition] = p.HighWatermark
	}
	s.driver.Compacted(ends)
}
