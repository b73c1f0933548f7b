package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// This file says whether partitions have started and their caches are filled.

// startedRetry is the pause before the next look at a partition that has not started.
const startedRetry = 20 * time.Millisecond

// WaitStarted returns a partition as soon as its ledger has started on this node, or ctx's error.
func (b *Replica) WaitStarted(ctx context.Context, tp port.TopicPartition) (*Partition, error) {
	for {
		if p := b.StartedPartition(tp); p != nil {
			return p, nil
		}
		if err := mono.Sleep(ctx, startedRetry); err != nil {
			return nil, err
		}
	}
}

// HasCaughtUp reports whether this node has applied the Raft log of a partition since its start. Until then, the
// partition's ledger may end long before the records that the cluster has read.
func (b *Replica) HasCaughtUp(tp port.TopicPartition) bool {
	select {
	case <-b.wired:
		return b.cfg.Replicator.HasCaughtUp(b.GroupOf(tp))
	default:
		return false
	}
}

// Ready waits until this node knows whether Kafka has the topic, and then until the cluster reads
// each of its partitions and this node has applied their Raft logs and admits readers to their caches. A
// subscription must wait for that: reading may start at the latest record, and records from before
// would then be missing from a subscription that must be complete.
func (b *Replica) Ready(ctx context.Context, topic string) error {
	if waitctx.Closed(ctx, b.known) != nil {
		return Unavailable(fmt.Errorf("the topics in Kafka are not known yet: %w", ctx.Err()))
	}
	if err := b.Discover(ctx, topic); err != nil {
		return err
	}
	err := b.CheckMissing(topic, false)
	if err != nil {
		return err
	}
	m, _ := b.TopicMeta(topic)
	for i := int32(0); m.Exposed && i < m.Partitions; i++ {
		tp := port.TopicPartition{Topic: topic, Partition: i}
		for !b.HasCaughtUp(tp) {
			if err := mono.Sleep(ctx, startedRetry); err != nil {
				return Unavailable(fmt.Errorf("this node has not applied the Raft log of %v since its start: %w", tp, err))
			}
		}
		p, err := b.WaitStarted(ctx, tp)
		if err != nil {
			return Unavailable(fmt.Errorf("the cluster has not started to read %s/%d: %w", topic, i, err))
		}
		if waitctx.Closed(ctx, p.Ready()) != nil {
			return Unavailable(fmt.Errorf("the cache of %v is still being filled: %w", p.TP, ctx.Err()))
		}
	}
	return nil
}

// Unbegun returns how many partitions of exposed topics the cluster has not started to read, and
// how many there are.
func (b *Replica) Unbegun() (unbegun, all int) {
	for name, m := range b.ListedTopics() {
		for i := int32(0); m.Exposed && i < m.Partitions; i++ {
			if all++; b.StartedPartition(port.TopicPartition{Topic: name, Partition: i}) == nil {
				unbegun++
			}
		}
	}
	return unbegun, all
}

// Filled returns how many partitions make their readers wait for the fill of their cache.
func (b *Replica) Filled() (waiting int) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, p := range b.parts {
		p.mu.RLock()
		if p.fill.active && !p.MappedWithState() {
			waiting++
		}
		p.mu.RUnlock()
	}
	return waiting
}
