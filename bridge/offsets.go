package bridge

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// KafkaOffset returns the offset at which Kafka's tools find the record at a position. For a mapping, that is in its
// source topic. ok is false if this node does not know the position, or if the offset now belongs to another record.
func (b *Bridge) KafkaOffset(tp TopicPartition, at Position) (o Offset, ok bool) {
	p := b.replica.StartedPartition(tp)
	if p == nil {
		return 0, false
	}
	p.View(func(l *ledger.Ledger) { o, ok = l.StateOffset(at) })
	return p.Scale.Kafka(o), ok
}

// OffsetOf returns the Kafka offset of the record at a position, which a mapping may scale. ok is false if this node no
// longer knows the epoch.
func (b *Bridge) OffsetOf(tp TopicPartition, at Position) (o Offset, ok bool) {
	if p := b.replica.Lookup(tp); p != nil {
		p.View(func(l *ledger.Ledger) { o, ok = l.Epochs().Offset(at) })
	}
	return o, ok
}

// Follow returns the position of the record at offset o for a reader that was at position since and
// has everything up to the record. If the reader comes from a node that is ahead of this one,
// Follow waits until this node has caught up. If the reader has seen records that the cluster does
// not know, Resolve detects it from the position. An error is an *UnavailableError.
func (b *Bridge) Follow(ctx context.Context, tp TopicPartition, since Position, o Offset) (at Position, err error) {
	look := func(l *ledger.Ledger) (known bool) {
		if !l.Started() {
			return false
		}
		at, known = l.Follow(since, o)
		return known
	}
	p, known := b.replica.Lookup(tp), false
	if p != nil {
		if p.View(func(l *ledger.Ledger) { known = look(l) }); known {
			return at, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, replica.ResolveTimeout)
	defer cancel()
	head, err := b.clusterHead(ctx, tp)
	if err != nil {
		return Position{}, replica.Unavailable(fmt.Errorf("ask the coordinator of %v for its head: %w", tp, err))
	}
	if head == (Position{}) {
		return since, nil // no node has read the partition yet
	}
	if p == nil {
		return Position{}, replica.Unavailable(fmt.Errorf("the cluster has not started to read %v", tp))
	}
	if err := p.Wait(ctx, func(l *ledger.Ledger) bool { return look(l) || l.Started() && !head.After(l.Head()) }); err != nil {
		return Position{}, replica.Unavailable(fmt.Errorf("this node has not caught up on %v: %w", tp, err))
	}
	return at, nil
}
