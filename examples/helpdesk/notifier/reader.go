package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// reader reads topics from their beginning at each start, so it has no consumer group.
type reader struct {
	*kgo.Client
	topics []string
	next   map[partition]int64 // the offset after the last record that was read
}

type partition struct {
	topic  string
	number int32
}

func newReader(options []kgo.Opt, topics ...string) (*reader, error) {
	client, err := kgo.NewClient(append(options,
		kgo.ConsumeTopics(topics...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), // the last offset of a partition may be the marker of a transaction
	)...)
	return &reader{Client: client, topics: topics, next: map[partition]int64{}}, err
}

// readToEnd returns when apply has got every record that Kafka had at the time of the call.
func (r *reader) readToEnd(ctx context.Context, apply func(*kgo.Record)) error {
	admin := kadm.NewClient(r.Client)
	ends, endsErr := admin.ListCommittedOffsets(ctx, r.topics...)
	starts, startsErr := admin.ListStartOffsets(ctx, r.topics...)
	if err := errors.Join(endsErr, ends.Error(), startsErr, starts.Error()); err != nil {
		return err
	}
	for r.isBehind(starts, ends) {
		fetches := r.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			r.next[partition{record.Topic, record.Partition}] = record.Offset + 1
			if !record.Attrs.IsControl() {
				apply(record)
			}
		}
	}
	return nil
}

func (r *reader) isBehind(starts, ends kadm.ListedOffsets) bool {
	for topic, partitions := range ends {
		for number, end := range partitions {
			// If retention has emptied a partition, it starts at its end.
			if max(r.next[partition{topic, number}], starts[topic][number].Offset) < end.Offset {
				return true
			}
		}
	}
	return false
}
