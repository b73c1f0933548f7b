package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The topics, with their cleanup.policy. Those that are compacted have a current state, which apps read as lists.
var topics = map[string]string{
	"tickets":  "compact",
	"comments": "compact",
	"members":  "compact",
	"presence": "compact",
	"devices":  "compact",
	"receipts": "compact,delete",
	"pushed":   "compact,delete",
	"replies":  "compact,delete",
	"commands": "delete",
}

// startKafka starts a Kafka that lives in memory, on a free port of this machine, and creates the topics.
func startKafka(ctx context.Context) (*kfake.Cluster, error) {
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		return nil, err
	}
	if err := createTopics(ctx, kafka.ListenAddrs()[0]); err != nil {
		kafka.Close()
		return nil, err
	}
	return kafka, nil
}

func createTopics(ctx context.Context, broker string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(broker))
	if err != nil {
		return err
	}
	defer client.Close()
	for name, policy := range topics {
		config := map[string]*string{"cleanup.policy": &policy}
		if name == "presence" { // Without these, Kafka keeps the records of closed connections for weeks.
			for _, setting := range []string{"segment.ms", "max.compaction.lag.ms", "delete.retention.ms"} {
				config[setting] = kadm.StringPtr("3600000")
			}
		}
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, config, name); err != nil {
			return fmt.Errorf("create the topic %s: %w", name, err)
		}
	}
	return nil
}
