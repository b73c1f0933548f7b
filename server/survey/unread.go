package survey

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// findUnread returns how many partitions of this node's topics nobody has been reading for GracePeriod, and
// why, by topic. It leaves out those that a coordinator tries to fetch: that coordinator reports them.
func (s *Survey) findUnread(now time.Time, own Own) (partitions int, topics []bridge.NotServed) {
	starting := make(map[bridge.TopicPartition]bool)
	for _, tp := range own.Starting {
		starting[tp] = true
	}
	s.unread.begin()
	for _, name := range slices.Sorted(maps.Keys(own.Topics)) {
		t := own.Topics[name]
		var unread []int32
		var firstWhy string
		for i := int32(0); t.Read && i < t.Partitions; i++ {
			tp := bridge.TopicPartition{Topic: name, Partition: i}
			why := s.whyUnread(name, own.Leaders[bridge.GroupOf(tp, s.cfg.Groups)], starting[tp])
			if why == "" || s.unread.holds(tp, now) < GracePeriod {
				continue
			}
			if len(unread) == 0 {
				firstWhy = why
			}
			unread = append(unread, i)
		}
		if len(unread) == 0 {
			continue
		}
		partitions += len(unread)
		others := ""
		if len(unread) > 1 {
			others = fmt.Sprintf(", and %d more", len(unread)-1)
		}
		topics = append(topics, bridge.NotServed{Topic: name, Kind: port.ProblemUnread, Message: fmt.Sprintf(
			"nobody reads partition %d of topic %s%s: %s", unread[0], name, others, firstWhy)})
	}
	return partitions, topics
}

// whyUnread returns why the leader of a partition's group does not read it, or nothing if it seems to.
func (s *Survey) whyUnread(topic string, leader bridge.NodeID, isStarting bool) string {
	if leader == "" {
		return fmt.Sprintf("%s knows no coordinator for it. Check that a majority of the voters runs", s.cfg.Node)
	}
	if isStarting {
		return fmt.Sprintf("its coordinator %s cannot start it. That node's log says why", leader)
	}
	p := s.peers[leader]
	if p == nil || p.setup.Topics[topic].Read {
		return ""
	}
	return fmt.Sprintf("its coordinator %s does not have the topic. Give all nodes the same TIDEWIRE_KAFKA_TOPICS and the same permissions in Kafka", leader)
}
