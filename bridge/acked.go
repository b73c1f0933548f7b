package bridge

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// A publish is acknowledged before its node has applied the record, so a read that follows could lack it. The node
// therefore remembers the offsets that it has acknowledged, and reads wait for them (guarantee I12). That needs no
// state for a client, so it also covers HTTP and a client's other connections.

const (
	// maxAckWait is for how long after its acknowledgement a record can delay reads.
	maxAckWait = time.Second
	// ackBatchTime is for how long acknowledgements join the same ackBatch. It limits a partition to about fifty batches.
	ackBatchTime = 20 * time.Millisecond
)

// An ackBatch stands for the acknowledgements of a partition within ackBatchTime.
type ackBatch struct {
	began   int64 // by mono.Now
	highest Offset
}

// timeLeft returns for how much longer a read waits for the batch.
func (a ackBatch) timeLeft(now int64) time.Duration { return maxAckWait - time.Duration(now-a.began) }

// acks has the acknowledgements of this node that no read has found applied yet. Its lock is taken last.
type acks struct {
	mu sync.Mutex
	// byTopic has the batches of each partition, the oldest first. Of those that are older than maxAckWait it keeps one,
	// by which reads recognize that the node lags.
	byTopic map[string]map[int32][]ackBatch
}

// add remembers an acknowledgement. It does not look at the ledger, because the publish would wait for its lock.
func (a *acks) add(topic string, partition int32, offset Offset) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byTopic == nil {
		a.byTopic = make(map[string]map[int32][]ackBatch)
	}
	if a.byTopic[topic] == nil {
		a.byTopic[topic] = make(map[int32][]ackBatch)
	}
	now, batches := mono.Now(), a.byTopic[topic][partition]
	// An old batch with a higher offset may be from before a truncation, and would then look like lag for ever.
	for len(batches) > 0 && batches[0].timeLeft(now) <= 0 {
		isSuperseded := len(batches) > 1 && batches[1].timeLeft(now) <= 0
		if !isSuperseded && batches[0].highest < offset {
			break
		}
		batches = batches[1:]
	}
	if last := len(batches) - 1; last >= 0 && time.Duration(now-batches[last].began) < ackBatchTime {
		batches[last].highest = max(batches[last].highest, offset)
	} else {
		batches = append(batches, ackBatch{began: now, highest: offset})
	}
	a.byTopic[topic][partition] = batches
}

// partitions returns the partitions of a topic that have batches.
func (a *acks) partitions(topic string) []int32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.byTopic[topic]))
}

// upTo returns a copy of a partition's batches that had begun at a time.
func (a *acks) upTo(tp TopicPartition, at int64) []ackBatch {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.byTopic[tp.Topic][tp.Partition]), func(b ackBatch) bool { return b.began > at })
}

// removeBelow forgets a partition's batches whose records are all before an offset.
func (a *acks) removeBelow(tp TopicPartition, next Offset) {
	a.mu.Lock()
	defer a.mu.Unlock()
	partitions := a.byTopic[tp.Topic]
	batches := slices.DeleteFunc(partitions[tp.Partition], func(b ackBatch) bool { return b.highest < next })
	if len(batches) == 0 {
		delete(partitions, tp.Partition)
	} else {
		partitions[tp.Partition] = batches
	}
}

// keepOnly forgets the topics that Kafka no longer lists.
func (a *acks) keepOnly(topics map[string]TopicMeta) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.byTopic, func(topic string, _ map[int32][]ackBatch) bool {
		_, isListed := topics[topic]
		return !isListed
	})
}

// AwaitAcked waits until this node has applied the records of a topic or mapping that it had acknowledged when a read
// arrived, which was age ago. With a key that is not nil, it waits only for the partitions that may have that key.
//
// It stops waiting for a partition as soon as one of its records is still missing a second after the acknowledgement.
// So a node that lags by more than that delays no read.
func (b *Bridge) AwaitAcked(ctx context.Context, topic string, key []byte, age time.Duration) {
	arrived := mono.Now() - int64(age)
	partitions := b.acks.partitions(b.replica.InKafka(TopicPartition{Topic: topic}).Topic)
	if len(partitions) == 0 {
		return
	}
	view, _ := b.replica.Topic(topic)
	if !view.Exposed {
		return
	}
	for _, partition := range partitions {
		if key == nil || view.OfState().Scattered || partition == PartitionFor(key, view.Partitions) {
			b.awaitAckedIn(ctx, TopicPartition{Topic: topic, Partition: partition}, arrived)
		}
	}
}

func (b *Bridge) awaitAckedIn(ctx context.Context, tp TopicPartition, arrived int64) {
	source := b.replica.InKafka(tp)
	// The topic and its mappings share the batches, so a batch stays until the last of them has applied it.
	if p := b.replica.StartedPartition(source); p != nil {
		b.acks.removeBelow(source, p.AppliedEverywhere())
	}
	for _, batch := range b.acks.upTo(source, arrived) {
		if b.awaitBatch(ctx, tp, batch) != nil {
			return
		}
	}
}

func (b *Bridge) awaitBatch(ctx context.Context, tp TopicPartition, batch ackBatch) error {
	ctx, cancel := waitctx.WithTimeout(ctx, batch.timeLeft(mono.Now()))
	defer cancel()
	p, err := b.replica.WaitStarted(ctx, tp)
	if err != nil {
		return err
	}
	return p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Started() && p.Scale.Kafka(l.Next()) > batch.highest })
}
