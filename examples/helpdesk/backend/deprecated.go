package backend

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Notify prints a line for each new comment on a ticket whose agent is offline. It runs until ctx ends
// or Kafka fails. The helpdesk does not use this file, so do not copy it.
//
// Deprecated: It misses a phone that has just lost its network. Use the program in ../notifier.
func Notify(ctx context.Context, broker string, out io.Writer) error {
	// It has no consumer group, because it needs the topics from their beginning at each start.
	kafka, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.ConsumeTopics("presence", "tickets", "comments"))
	if err != nil {
		return err
	}
	defer kafka.Close()

	started := time.Now()
	online := presence{}
	assignees := map[int]string{} // by ticket
	for {
		fetches := kafka.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read who is online: %w", err)
		}
		var comments []comment
		for _, record := range fetches.Records() {
			switch record.Topic {
			case "presence":
				online.update(record)
			case "tickets":
				var t ticket
				if json.Unmarshal(record.Value, &t) == nil {
					assignees[t.ID] = t.Assignee
				}
			case "comments":
				var c comment
				if json.Unmarshal(record.Value, &c) == nil && c.Created.After(started) {
					comments = append(comments, c)
				}
			}
		}
		// Topics have no common order, so the comments wait for the rest of their fetch.
		for _, c := range comments {
			agent := assignees[c.Ticket]
			if agent != "" && agent != c.Author && !online.has(agent) {
				fmt.Fprintf(out, "would notify %s, who is offline: %s wrote %q on #%d\n", agent, c.Author, c.Text, c.Ticket)
			}
		}
	}
}

// presence has the user of each key that a connection holds. A user has one for each team and tab.
type presence map[string]string

func (p presence) update(record *kgo.Record) {
	key := string(record.Key)
	if record.Value == nil {
		delete(p, key)
		return
	}
	p[key] = header(record, "tidewire-user")
}

func (p presence) has(user string) bool {
	for _, holder := range p {
		if holder == user {
			return true
		}
	}
	return false
}
