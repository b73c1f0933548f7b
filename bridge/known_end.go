package bridge

import (
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/mono"
)

// KnownEnd returns the position of the last record that this node knows a partition to have: the last one that it has
// applied, or a later one for which reads wait because the node has acknowledged it. So the position may be after the
// end of the cache, and need not exist if a new epoch opens first. ok is false if the cluster does not read the
// partition yet, or this node has not applied its Raft log since its start. KnownEnd does not wait, not even while the
// cache is filled.
func (b *Bridge) KnownEnd(tp TopicPartition) (end Position, ok bool) {
	p := b.replica.StartedPartition(tp)
	if p == nil || !b.replica.HasCaughtUp(tp) {
		return Position{}, false
	}
	source, _ := b.SourceTopic(tp.Topic)
	acked := b.acks.awaitedEnd(TopicPartition{Topic: source, Partition: tp.Partition})
	p.View(func(l *ledger.Ledger) {
		end, ok = l.Head(), l.Started()
		end.Seqno += Seqno(max(0, p.Scale.Edge(acked)-l.Next()))
	})
	return end, ok
}

// awaitedEnd returns the offset after the last acknowledged record for which reads still wait, or 0. Older
// acknowledgements do not count, because they may be from before a truncation.
func (a *acks) awaitedEnd(tp TopicPartition) (end Offset) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p, now := a.byTopic[tp.Topic][tp.Partition], mono.Now()
	if p == nil {
		return 0
	}
	for _, batch := range p.batches {
		if batch.timeLeft(now) > 0 {
			end = max(end, batch.highest+1)
		}
	}
	return end
}
