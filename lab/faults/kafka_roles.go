package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/rig"
)

// This file finds out which roles the brokers have. Brokers are numbered from 0 to 2.

// Copies are the brokers that have a partition.
type Copies struct {
	Leader int   // -1: there is none
	On     []int // all brokers with a replica
	InSync []int
}

// indexes converts node ids to numbers of brokers.
func (k *Kafka) indexes(ids ...int32) []int {
	var out []int
	for _, id := range ids {
		out = append(out, slices.IndexFunc(k.brokers, func(b *broker) bool { return int32(b.id) == id }))
	}
	return out
}

// Copies returns the brokers of each partition of a topic.
func (k *Kafka) Copies(ctx context.Context, name string) (map[int32]Copies, error) {
	out := map[int32]Copies{}
	err := k.Admin().Do(ctx, "copies of "+name, func(ctx context.Context, cl *kgo.Client) error {
		t, err := kafkatest.TopicMetadata(ctx, cl, name)
		if err != nil {
			return err
		}
		for _, p := range t.Partitions {
			out[p.Partition] = Copies{Leader: k.indexes(p.Leader)[0], On: k.indexes(p.Replicas...), InSync: k.indexes(p.ISR...)}
		}
		return nil
	})
	return out, err
}

// WaitCopies waits until want returns true for the brokers of a partition.
func (k *Kafka) WaitCopies(ctx context.Context, name string, partition int32, want func(Copies) bool) error {
	ctx, cancel := context.WithTimeout(ctx, kafkaReady)
	defer cancel()
	return wait.Poll(ctx, func() error {
		all, err := k.Copies(ctx, name)
		if err != nil {
			return err
		}
		if c := all[partition]; !want(c) {
			return fmt.Errorf("%s-%d is led by %d and in sync on %v", name, partition, c.Leader, c.InSync)
		}
		return nil
	})
}

// Controller returns the broker that is the active controller.
func (k *Kafka) Controller(ctx context.Context) (i int, err error) {
	err = k.Admin().Do(ctx, "ask for the controller", func(ctx context.Context, cl *kgo.Client) error {
		t := kmsg.NewDescribeQuorumRequestTopic()
		t.Topic = "__cluster_metadata"
		t.Partitions = append(t.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
		req := kmsg.NewPtrDescribeQuorumRequest()
		req.Topics = append(req.Topics, t)
		return wait.Poll(ctx, func() error {
			resp, err := req.RequestWith(ctx, cl)
			if err != nil {
				return err
			}
			if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
				return err
			}
			if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
				return errors.New("the answer is not about the quorum")
			}
			if i = k.indexes(resp.Topics[0].Partitions[0].LeaderID)[0]; i < 0 {
				return errors.New("there is none")
			}
			return nil
		})
	})
	return i, err
}

// GroupCoordinator returns the broker that coordinates a consumer group.
func (k *Kafka) GroupCoordinator(ctx context.Context, group string) (i int, err error) {
	err = k.Admin().Do(ctx, "ask for the coordinator of "+group, func(ctx context.Context, cl *kgo.Client) error {
		return wait.Poll(ctx, func() error {
			found := kadm.NewClient(cl).FindGroupCoordinators(ctx, group)
			if err := found.Error(); err != nil {
				return err
			}
			if i = k.indexes(found[group].NodeID)[0]; i < 0 {
				return errors.New("there is none")
			}
			return nil
		})
	})
	return i, err
}

// Committed returns the sum of the offsets that a group has committed for a topic. epochs is the
// number of partitions whose commits have Tidewire's metadata with epochs.
func (k *Kafka) Committed(ctx context.Context, group, topic string, partitions int) (sum int64, epochs int, err error) {
	err = k.Admin().Do(ctx, "ask for the commits of "+group, func(ctx context.Context, cl *kgo.Client) error {
		sum, epochs = 0, 0
		commits, err := kadm.NewClient(cl).FetchOffsets(ctx, group)
		if err != nil {
			return err
		}
		for _, p := range commits[topic] {
			if p.Err != nil {
				return p.Err
			}
			sum += max(0, p.At)
			if len(p.Metadata) > 4 && p.Metadata[:4] == "tw1:" {
				epochs++
			}
		}
		return nil
	})
	return sum, epochs, err
}

// WaitCommits waits until the sum of the group's committed offsets has grown, and all partitions
// have commits with epochs.
func (k *Kafka) WaitCommits(ctx context.Context, group, topic string, partitions int) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	had := int64(-1)
	err := wait.Poll(ctx, func() error {
		sum, epochs, err := k.Committed(ctx, group, topic, partitions)
		switch {
		case err != nil:
			return err
		case had < 0:
			had = sum
		case epochs == partitions && sum > had:
			return nil
		}
		return fmt.Errorf("%d of %d partitions have commits with epochs; the sum of the offsets is %d, and was %d", epochs, partitions, sum, had)
	})
	if err != nil {
		return fmt.Errorf("the group %s does not commit: %w", group, err)
	}
	return nil
}
