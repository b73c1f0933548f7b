package replica_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/cache"
)

// A topic is ready only when its partitions have started. If partitions start at the latest record,
// a subscription that was made earlier missed the records in between: 20 of 50 on a busy machine.
func TestReadyWaitsForThePartitionsToStart(t *testing.T) {
	b := bridge.New(bridge.Config{Node: "n1", Groups: 1, Cache: cache.NewStore(cache.Config{}), Log: zerolog.Nop()})
	b.Wire(bridgetest.Replicator{}, bridgetest.Replicator{})
	// A node that had just started used to answer that no topic existed, and clients gave up.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	var early *bridge.UnavailableError
	if err := b.Ready(ctx, "t"); !errors.As(err, &early) {
		t.Errorf("before the topics are known: %v, want unavailable", err)
	}
	if _, err := b.Publish(t.Context(), bridge.PublishRequest{Topic: "t"}); !errors.As(err, &early) {
		t.Errorf("publish before the topics are known: %v, want unavailable", err)
	}
	b.TopicsChanged(map[string]bridge.TopicMeta{"t": {Partitions: 2, Exposed: true, Initial: true}})
	ready := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		return b.Ready(ctx, "t")
	}
	begin := func(partition int32) {
		entry := (&ledger.StartOp{TP: bridge.TopicPartition{Topic: "t", Partition: partition}, Partitions: 2, First: 10}).AppendTo(ledger.NewEntry(64))
		b.Apply(0, 1, 1, entry, time.Now())
	}
	for i := range int32(2) {
		var unavailable *bridge.UnavailableError
		if n, of := b.Unbegun(); !errors.As(ready(), &unavailable) || n != int(2-i) || of != 2 {
			t.Fatalf("with %d of 2 partitions started: %v, %d of %d not started", i, unavailable, n, of)
		}
		begin(i)
	}
	if n, _ := b.Unbegun(); ready() != nil || n != 0 {
		t.Errorf("with all partitions started: %v, %d not started", ready(), n)
	}
}
