package node

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/verify"
)

// This file has the faults of Kafka in a storm.

func (s *storm) anyBroker() string { return fmt.Sprintf("broker%d", 1+s.rng.IntN(stormBrokers)) }

func (s *storm) admin() kafkatest.Admin { return s.fake.Brokers() }

func (s *storm) isolateKafka() {
	d := s.upTo(longest)
	s.note("Kafka is isolated for %v", d)
	for k := range stormBrokers {
		s.net.Isolate(fmt.Sprintf("broker%d", k+1), d)
	}
}

// holdBroker holds up everything between a broker and a node, or a broker and the clients, in one
// direction.
func (s *storm) holdBroker() {
	from, to, d := s.anyBroker(), simnet.Clients, s.upTo(longest)
	if i := s.rng.IntN(len(s.nodes) + 1); i < len(s.nodes) {
		to = s.name(i)
	}
	if s.rng.IntN(2) == 0 {
		from, to = to, from
	}
	s.note("nothing gets from %s to %s for %v", from, to, d)
	s.net.Hold(from, to, d)
}

func (s *storm) movePartition() {
	p, k := s.rng.IntN(s.partitions), s.rng.Int32N(stormBrokers)
	s.note("partition %d moves to broker%d", p, k+1)
	if err := s.fake.MoveTopicPartition(stormTopic, int32(p), k); err != nil {
		s.t.Error(err)
	}
}

func (s *storm) growTopic() {
	if s.partitions == 8 {
		return
	}
	s.partitions++
	s.note("the topic grows to %d partitions", s.partitions)
	if err := s.admin().AddPartitions(context.Background(), stormTopic, s.partitions); err != nil {
		s.t.Error(err)
	}
}

// stormGrowth is more than the number of records that a partition gets between the request for its
// end and the deletion of the topic.
const stormGrowth = 1000

func (s *storm) ends() map[int32]int64 {
	ends, err := s.admin().End(context.Background(), stormTopic)
	if err != nil {
		s.t.Error(err)
	}
	return ends
}

func (s *storm) deleteRecords() {
	if !s.loses {
		return
	}
	ends := s.ends()
	s.note("all records before %v are deleted", ends)
	for p, end := range ends {
		over := s.driver.Removing(verify.Removal{Partition: verify.Partition{Topic: stormTopic, Index: p}, Kind: verify.Deleted, To: end})
		if err := s.admin().DeleteRecords(context.Background(), stormTopic, p, end); err != nil {
			s.t.Error(err)
		}
		over()
	}
}

// recreateTopic deletes the topic and creates it again, once in a storm. It does not do so while a
// cluster without disks needs the commits, which Kafka deletes with the topic. Without disks and
// commits the cluster would start over, as docs/guarantees.md says.
func (s *storm) recreateTopic() {
	if s.recreated || !s.loses || !s.started() {
		return
	}
	s.recreated = true
	s.note("the topic is deleted")
	for p, end := range s.ends() {
		removal := verify.Removal{Partition: verify.Partition{Topic: stormTopic, Index: p}, Kind: verify.Recreated, To: end + stormGrowth}
		defer s.driver.Removing(removal)()
	}
	if err := s.admin().DeleteTopic(context.Background(), stormTopic); err != nil {
		s.t.Error(err)
	}
	s.pause(longest)
	s.note("the topic is created again")
	if err := s.admin().CreateTopic(context.Background(), stormTopic, s.partitions, 1, nil); err != nil {
		s.t.Error(err)
	}
}
