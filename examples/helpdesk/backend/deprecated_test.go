package backend

import (
	"bufio"
	"context"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Releases have exported Notify, so it keeps working.
func TestNotifyStillReportsAnOfflineAgent(t *testing.T) {
	brokers := kafkatest.Fake(t, kfake.SeedTopics(1, "presence", "tickets", "comments")).Brokers()
	db := newDatabase()
	db.putTicket(ticket{ID: 7, Assignee: "ben"})
	db.insertComment(comment{Ticket: 7, Author: "anna", Text: "Hello", Created: time.Now().Add(time.Hour)})
	kafkatest.NewProducer(t, brokers).Produce(db.takeChanges()...)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	printed, out := io.Pipe()
	go func() { out.CloseWithError(Notify(ctx, brokers[0], out)) }()
	line, err := bufio.NewReader(printed).ReadString('\n')
	if want := "would notify ben, who is offline: anna wrote \"Hello\" on #7\n"; line != want {
		t.Errorf("it prints %q and ends with %v, want %q", line, err, want)
	}
}
