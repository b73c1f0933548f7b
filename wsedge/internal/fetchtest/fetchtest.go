// Package fetchtest lets the fake backends of tests wait for their fetches as package kafkaio does.
package fetchtest

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
)

// Broker is the address of the only broker.
const Broker = "kafka:9092"

// StartFetch prepares a replay's next fetch, and waits for its turn at the only broker.
func StartFetch(ctx context.Context, opts bridge.FetchOptions) error {
	if err := opts.Before(ctx); err != nil {
		return err
	}
	return opts.Ticket.Start(ctx, fetchqueue.Fetch{Broker: Broker, MaxBytes: opts.Bytes})
}
