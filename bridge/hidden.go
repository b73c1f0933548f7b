package bridge

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// This file is about topics that Kafka's ACLs hide, or may have hidden.

// revealedStart returns where a partition starts whose topic may be new, or may only have become
// visible: at the first record that is not older than hiddenUntil, or earlier if the policy says so.
func (b *Bridge) revealedStart(ctx context.Context, tp TopicPartition, hiddenUntil time.Time) (Offset, error) {
	// The policy is asked first, so that a record that is written between the two requests is read.
	byPolicy, err := b.policyStart(ctx, tp)
	if err != nil {
		return 0, err
	}
	byTime, err := b.startAtTime(ctx, tp, hiddenUntil)
	return min(byPolicy, byTime), err
}

// WasRead reports whether the cluster has ever read a topic of this name, even if Kafka does not list it
// now. id is that of the last such topic. It is zero if Kafka gave it none, or if the topic was read before a
// failover: the mirror would report that id as deleted, even if it has the topic.
func (b *Bridge) WasRead(topic string) (id TopicID, ok bool) {
	p := b.replica.StartedPartition(TopicPartition{Topic: topic})
	if p == nil {
		return TopicID{}, false
	}
	if b.isInThisKafka(p) {
		p.View(func(l *ledger.Ledger) { id = l.Topic() })
	}
	return id, true
}
