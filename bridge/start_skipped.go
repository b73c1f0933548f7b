package bridge

import (
	"context"
	"sync"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// Skipped is a partition that started after the offset that the StartPolicy gives: the cluster had
// started to read it before the policy was set, or the consumer group had a commit for it. Clients
// do not get the records in between.
type Skipped struct {
	TP     TopicPartition
	Begun  Offset // the first offset that the cluster has read
	Policy Offset // the offset at which it would start now
}

// skippedAsks is how many requests to Kafka may run at the same time.
const skippedAsks = 1000

// Skipped returns the partitions that started after the policy's offset, for all coordinators. It
// leaves out partitions for which Kafka does not answer.
func (b *Bridge) Skipped(ctx context.Context) (out []Skipped) {
	if b.cfg.Start == (StartPolicy{}) { // "latest": no partition can have started after that
		return nil
	}
	var begun []Skipped
	for _, p := range b.replica.Partitions() {
		if p.From != p.TP {
			continue
		}
		p.View(func(l *ledger.Ledger) {
			if l.Started() && len(l.Epochs()) < ledger.MaxEpochs {
				// The list still has the first epochs.
				begun = append(begun, Skipped{TP: p.TP, Begun: l.Epochs()[0].First})
			}
		})
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	places := make(chan struct{}, skippedAsks)
	for _, s := range begun {
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			at, err := b.policyStart(ctx, s.TP)
			if err != nil || at >= s.Begun {
				return
			}
			s.Policy = at
			mu.Lock()
			defer mu.Unlock()
			out = append(out, s)
		})
	}
	wg.Wait()
	return out
}

// HasSkippedStart reports whether this node has seen a topic being created, but the cluster has not read a partition of
// it from the first record. A coordinator that started after the creation cannot tell that the topic is new.
func (b *Bridge) HasSkippedStart(tp TopicPartition) (hasSkipped bool) {
	tp = b.replica.InKafka(tp)
	m, _ := b.replica.TopicMeta(tp.Topic)
	p := b.replica.StartedPartition(tp)
	if p == nil || m.Initial || m.HiddenUntil != 0 {
		return false
	}
	p.View(func(l *ledger.Ledger) { hasSkipped = l.Started() && l.Epochs()[0].First > 0 })
	return hasSkipped
}
