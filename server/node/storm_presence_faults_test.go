package node

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file has the faults of a storm of presence. Those of the network do not wait for their end, so
// they overlap with the next ones.

// longestSilence is enough for a node to be taken for dead.
const longestSilence = 50 * time.Second

func (s *presenceStorm) makeFaults() {
	faults := []func(){
		s.restartOne, s.restartOne, s.restartAll, s.rollingRestart,
		s.pauseNode, s.pauseNode, s.split, s.delayWrites, s.delayWrites,
		s.stopKafka, s.stopBroker, s.changeTopic,
	}
	for range presenceFaults {
		time.Sleep(s.upTo(6 * time.Second))
		faults[s.rng.IntN(len(faults))]()
	}
	time.Sleep(s.upTo(6 * time.Second))
	if s.rng.IntN(3) == 0 {
		s.takeDown(s.rng.IntN(len(s.nodes))) // for good
	}
}

func (s *presenceStorm) upTo(most time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(int64(most)))
}

// lasting returns how long a fault of the network lasts: often short, and often near longestSilence.
func (s *presenceStorm) lasting() time.Duration {
	d := s.upTo(15 * time.Second)
	if s.rng.IntN(3) == 0 {
		d = longestSilence - d
	}
	if end := time.Now().Add(d); end.After(s.healed) {
		s.healed = end
	}
	return d
}

func (s *presenceStorm) anyNode() string { return string(s.nodes[s.rng.IntN(len(s.nodes))].cfg.NodeID) }

func (s *presenceStorm) takeDown(i int) {
	defer s.endAbandoned()
	if s.rng.IntN(2) > 0 {
		s.note("%s is killed", s.nodes[i].cfg.NodeID)
		s.kill(i)
		return
	}
	s.note("%s is told to stop", s.nodes[i].cfg.NodeID)
	s.stop(i)
}

func (s *presenceStorm) restart(nodes ...int) {
	for _, i := range nodes {
		s.takeDown(i)
	}
	time.Sleep(s.upTo(3 * time.Second))
	for _, i := range nodes {
		s.note("%s starts", s.nodes[i].cfg.NodeID)
		s.start(i)
	}
}

func (s *presenceStorm) restartOne() { s.restart(s.rng.IntN(len(s.nodes))) }

func (s *presenceStorm) restartAll() { s.restart(s.rng.Perm(len(s.nodes))...) }

// rollingRestart stops each node cleanly and starts it again, without waiting until it is ready.
func (s *presenceStorm) rollingRestart() {
	for i, a := range s.nodes {
		s.note("%s is told to stop, and starts again", a.cfg.NodeID)
		s.stop(i)
		s.endAbandoned()
		s.start(i)
		time.Sleep(s.upTo(5 * time.Second))
	}
}

// pauseNode is what a pause of its process looks like to all others: what it has sent arrives late.
func (s *presenceStorm) pauseNode() {
	node, d := s.anyNode(), s.lasting()
	s.note("%s is paused for %v", node, d)
	s.cutOff[node] = true
	s.net.Isolate(node, d)
}

// split parts one or two nodes from the others. Kafka and the clients still reach all.
func (s *presenceStorm) split() {
	apart, d := []string{s.anyNode(), s.anyNode()}[:1+s.rng.IntN(2)], s.lasting()
	s.note("%v are split from the other nodes for %v", apart, d)
	voters := 0
	for _, a := range s.nodes[:stormVoters] {
		if slices.Contains(apart, string(a.cfg.NodeID)) {
			voters++
		}
	}
	// The side without a majority of the voters is the one that is cut off.
	hasMajority := 2*voters > stormVoters
	for _, a := range s.nodes {
		if node := string(a.cfg.NodeID); slices.Contains(apart, node) != hasMajority {
			s.cutOff[node] = true
		}
		if other := string(a.cfg.NodeID); !slices.Contains(apart, other) {
			for _, node := range apart {
				s.net.Hold(node, other, d)
				s.net.Hold(other, node, d)
			}
		}
	}
}

// delayWrites holds up what a coordinator sends to Kafka, so that it lands after its successor's writes.
func (s *presenceStorm) delayWrites() {
	node, d := s.anyNode(), s.lasting()
	for _, a := range s.nodes[:stormVoters] {
		if !a.node.isUp() {
			continue
		}
		if leader, ok := a.node.replication.Leader(0); ok {
			node = string(leader)
		}
	}
	s.note("nothing gets from %s to Kafka for %v", node, d)
	s.cutOff[node] = true
	for k := range presenceBrokers {
		s.net.Hold(node, fmt.Sprintf("broker%d", k+1), d)
	}
}

func (s *presenceStorm) stopKafka() {
	d := s.lasting()
	s.note("Kafka is down for %v", d)
	for k := range presenceBrokers {
		s.net.Isolate(fmt.Sprintf("broker%d", k+1), d)
	}
}

// stopBroker makes some partitions lag behind the others.
func (s *presenceStorm) stopBroker() {
	broker, d := fmt.Sprintf("broker%d", 1+s.rng.IntN(presenceBrokers)), s.lasting()
	s.note("%s is down for %v", broker, d)
	s.net.Isolate(broker, d)
}

// changeTopic adds a partition, or deletes the topic and creates it again.
func (s *presenceStorm) changeTopic() {
	time.Sleep(time.Until(s.healed)) // the test must reach Kafka
	admin := kafkatest.Admin(s.kafka.brokers)
	if s.rng.IntN(3) == 0 {
		s.partitions++
		s.note("the topic grows to %d partitions", s.partitions)
		if err := admin.AddPartitions(s.t.Context(), "presence", s.partitions); err != nil {
			s.t.Fatal(err)
		}
		return
	}
	s.note("the topic is deleted")
	if err := admin.DeleteTopic(s.t.Context(), "presence"); err != nil {
		s.t.Fatal(err)
	}
	time.Sleep(s.upTo(10 * time.Second))
	s.note("the topic is created again")
	s.kafka.create(s.t, "presence", s.partitions, presenceSettings)
}
