package faults

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Admin returns a client for changes and questions. It uses the running brokers.
func (k *Kafka) Admin() kafkatest.Admin {
	var running kafkatest.Admin
	for i, b := range k.brokers {
		if b.proc != nil {
			running = append(running, k.driver[i])
		}
	}
	return running
}

// MoveLeaders moves the leadership of each partition to the next replica. It makes that replica the
// preferred one and starts an election.
func (k *Kafka) MoveLeaders(ctx context.Context, name string) error {
	// The replicas are read in a step of their own, so that a retry does not rotate them twice.
	var meta *kmsg.MetadataResponseTopic
	err := k.Admin().Do(ctx, "find replicas of "+name, func(ctx context.Context, cl *kgo.Client) (err error) {
		meta, err = kafkatest.TopicMetadata(ctx, cl, name)
		return err
	})
	if err != nil {
		return err
	}
	return k.Admin().Do(ctx, "move leaders of "+name, func(ctx context.Context, cl *kgo.Client) error {
		var turned kadm.AlterPartitionAssignmentsReq
		var all kadm.TopicsSet
		for _, p := range meta.Partitions {
			turned.Assign(name, p.Partition, append(append([]int32{}, p.Replicas[1:]...), p.Replicas[0]))
			all.Add(name, p.Partition)
		}
		admin := kadm.NewClient(cl)
		if _, err := admin.AlterPartitionAssignments(ctx, turned); err != nil {
			return err
		}
		return wait.Poll(ctx, func() error {
			elected, err := admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, all)
			for _, p := range elected[name] {
				if p.Err != nil && !errors.Is(p.Err, kerr.ElectionNotNeeded) {
					return p.Err
				}
			}
			return err
		})
	})
}
