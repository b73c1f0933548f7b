package bridge_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A startingReplicator still applies its log until hasCaughtUp is set.
type startingReplicator struct {
	bridge.Replicator
	hasCaughtUp atomic.Bool
}

func (r *startingReplicator) HasCaughtUp(bridge.GroupID) bool { return r.hasCaughtUp.Load() }

// A subscription counts its last records back from KnownEnd. An early end would give it all later records too.
func TestATopicIsNotServedBeforeItsRaftLogIsApplied(t *testing.T) {
	k, log := NewKafka(), new(startingReplicator)
	n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { log.Replicator, c.Replicator = c.Replicator, log })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, isUnavailable := errors.AsType[*bridge.UnavailableError](n.Ready(short, "orders")); !isUnavailable {
		t.Error("the topic is ready")
	}
	if end, ok := n.KnownEnd(Orders0); ok {
		t.Errorf("the partition is known to end at %v", end)
	}
	log.hasCaughtUp.Store(true)
	if err := n.Ready(Context(t), "orders"); err != nil {
		t.Error(err)
	}
	if _, ok := n.KnownEnd(Orders0); !ok {
		t.Error("the partition's end is unknown")
	}
}
