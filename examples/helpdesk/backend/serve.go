// Package backend is the helpdesk's own server side. It uses a Kafka client, and nothing of Tidewire.
//
// Serve answers the app's requests, and Tokens logs users in.
package backend

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Serve fills the tables with sample rows. Then it answers the requests in the topic commands, until
// ctx ends or Kafka fails.
func Serve(ctx context.Context, broker string) error {
	kafka, err := kgo.NewClient(
		kgo.SeedBrokers(broker),
		kgo.ConsumerGroup("helpdesk"),
		kgo.ConsumeTopics("commands"),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		return err
	}
	defer kafka.Close()

	db := newDatabase()
	addSamples(db)
	for {
		if err := kafka.ProduceSync(ctx, db.takeChanges()...).FirstErr(); err != nil {
			return fmt.Errorf("write rows and replies: %w", err)
		}
		// The commit comes after the writes. So a crash repeats requests, and never loses one.
		if err := kafka.CommitUncommittedOffsets(ctx); err != nil {
			return fmt.Errorf("commit requests: %w", err)
		}
		fetches := kafka.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read requests: %w", err)
		}
		for _, request := range fetches.Records() {
			answer(db, request)
		}
	}
}

// answer applies a request once. If Kafka gives it again, it gets the reply that it got before.
// With a real database, this function is one transaction.
func answer(db *database, request *kgo.Record) {
	user := header(request, "tidewire-user") // the node sets it from the token, so apps cannot forge it
	key := user + "/" + header(request, "tidewire-mid")
	result, isRepeat := db.replies[key]
	if !isRepeat {
		result = apply(db, user, request)
	}
	db.putReply(key, result)
}

func header(record *kgo.Record, name string) string {
	for _, h := range record.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
