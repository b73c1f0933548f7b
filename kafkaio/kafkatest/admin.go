package kafkatest

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/wait"
)

// CreateTopic creates a topic and waits until every broker knows the leaders of its partitions. The
// topic has one replica for each broker, but at most three. configs may be nil.
func (c *Cluster) CreateTopic(name string, partitions int, configs map[string]string) {
	c.t.Helper()
	copies := -1
	if isKafka2(c.k.options.Version) { // Before 2.4, a request cannot ask for the brokers' default.
		copies = min(c.k.options.Brokers, 3)
	}
	c.must(c.admin().CreateTopic(context.Background(), name, partitions, copies, configs))
}

// AddPartitions raises a topic's number of partitions to total, and waits like
// [Cluster.CreateTopic].
func (c *Cluster) AddPartitions(name string, total int) {
	c.t.Helper()
	c.must(c.admin().AddPartitions(context.Background(), name, total))
}

// DeleteTopic deletes a topic and waits until no broker knows it.
func (c *Cluster) DeleteTopic(name string) {
	c.t.Helper()
	c.must(c.admin().DeleteTopic(context.Background(), name))
}

// DeleteRecords removes the records of a partition with offsets below before, so that its log
// starts there. If before is -1, it removes all records.
func (c *Cluster) DeleteRecords(topic string, partition int, before int64) {
	c.t.Helper()
	c.must(c.admin().DeleteRecords(context.Background(), topic, int32(partition), before))
}

// SetTopicConfig sets properties of an existing topic.
func (c *Cluster) SetTopicConfig(name string, configs map[string]string) {
	c.t.Helper()
	c.must(c.admin().SetTopicConfig(context.Background(), name, configs))
}

// Leader returns the index of the broker that leads a partition, as [Cluster.KillBroker] uses it.
// For an external cluster it is the node id minus one. Leader waits until there is one.
func (c *Cluster) Leader(topic string, partition int) int {
	c.t.Helper()
	leader := -1
	c.must(c.admin().Do(context.Background(), fmt.Sprintf("find the leader of %s/%d", topic, partition), func(ctx context.Context, cl *kgo.Client) error {
		return wait.Poll(ctx, func() error {
			t, err := TopicMetadata(ctx, cl, topic)
			if err != nil {
				return err
			}
			for _, p := range t.Partitions {
				if p.Partition == int32(partition) && p.ErrorCode == 0 && p.Leader > 0 {
					leader = int(p.Leader) - 1
					return nil
				}
			}
			return errors.New("it has none yet")
		})
	}))
	return leader
}

// admin returns an Admin for the running brokers.
func (c *Cluster) admin() Admin {
	if c.k.external != nil {
		return c.k.external
	}
	return c.k.addresses(func(n *node) int {
		if c.k.process(n) == nil {
			return 0
		}
		return n.plain
	})
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
