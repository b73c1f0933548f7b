package bridge

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// A publish is acknowledged before its node has applied the record, so a read that follows could lack it. The node
// therefore remembers the keys and offsets that it has acknowledged, and reads of those keys wait for them (guarantee
// I12). That needs no state for a client, so it also covers HTTP and a client's other connections.

const (
	// maxAckWait is for how long after its acknowledgement a record can delay reads.
	maxAckWait = time.Second
	// ackBatchTime is for how long acknowledgements join the same ackBatch. It limits a partition to about fifty batches.
	ackBatchTime = 20 * time.Millisecond
	// maxAckAge is when a partition's last acknowledgement is forgotten, because after a truncation the ledger may never
	// reach it. By default Kafka lets no transaction hide a record for longer.
	maxAckAge = 15 * time.Minute
	// maxAckedKeys limits the keys that are kept for a partition. Earlier records count as having any key.
	maxAckedKeys = 1024
	// maxAckedKeyBytes is how much of a key is kept and compared.
	maxAckedKeyBytes = 256
)

// An ackBatch stands for the acknowledgements of a partition within ackBatchTime.
type ackBatch struct {
	began   int64 // by mono.Now
	highest Offset
}

// timeLeft returns for how much longer a read waits for the batch.
func (a ackBatch) timeLeft(now int64) time.Duration { return maxAckWait - time.Duration(now-a.began) }

type ackedKey struct {
	key    string
	offset Offset
}

func shortKey(key []byte) string { return string(key[:min(len(key), maxAckedKeyBytes)]) }

// partitionAcks has the acknowledgements of one partition. The keys say which offset a read needs, and the batches for
// how long it may wait.
type partitionAcks struct {
	// batches has the oldest first, and is never empty. Of those that are older than maxAckWait it keeps one, by which
	// reads recognize that the node lags.
	batches []ackBatch
	keys    []ackedKey
	// anyKeyBefore is the offset after the last record whose key was evicted.
	anyKeyBefore Offset
}

func (p *partitionAcks) add(key []byte, res PublishResult) {
	now, highest := mono.Now(), res.Offset
	if res.Duplicate { // Its offset is that of the original, so it says nothing about the end of the log.
		highest = max(highest, p.highest())
	}
	// An old batch with a higher offset may be from before a truncation, and would then look like lag for ever.
	wasTruncated := false
	for len(p.batches) > 0 && p.batches[0].timeLeft(now) <= 0 {
		isSuperseded := len(p.batches) > 1 && p.batches[1].timeLeft(now) <= 0
		isAhead := !res.Duplicate && p.batches[0].highest >= highest
		if !isSuperseded && !isAhead {
			break
		}
		p.batches, wasTruncated = p.batches[1:], wasTruncated || isAhead
	}
	last := len(p.batches) - 1
	if last >= 0 && time.Duration(now-p.batches[last].began) < ackBatchTime {
		p.batches[last].highest = max(p.batches[last].highest, highest)
	} else {
		p.batches = append(p.batches, ackBatch{began: now, highest: highest})
	}
	if wasTruncated {
		end := p.highest() + 1
		p.keys = slices.DeleteFunc(p.keys, func(k ackedKey) bool { return k.offset >= end })
		p.anyKeyBefore = min(p.anyKeyBefore, end)
	}
	if len(p.keys) == maxAckedKeys {
		p.anyKeyBefore = max(p.anyKeyBefore, p.keys[0].offset+1)
		p.keys = p.keys[1:]
	}
	p.keys = append(p.keys, ackedKey{key: shortKey(key), offset: res.Offset})
}

func (p *partitionAcks) highest() (highest Offset) {
	for _, batch := range p.batches {
		highest = max(highest, batch.highest)
	}
	return highest
}

// removeBelow forgets the records before an offset. It reports whether nothing is left to wait for.
func (p *partitionAcks) removeBelow(next Offset) (isEmpty bool) {
	p.batches = slices.DeleteFunc(p.batches, func(b ackBatch) bool { return b.highest < next })
	p.keys = slices.DeleteFunc(p.keys, func(k ackedKey) bool { return k.offset < next })
	if p.anyKeyBefore <= next {
		p.anyKeyBefore = 0
	}
	return len(p.batches) == 0 || time.Duration(mono.Now()-p.batches[len(p.batches)-1].began) > maxAckAge
}

// neededBy returns the batches that a read of a key or prefix must wait for. They end at its last record.
func (p *partitionAcks) neededBy(key string, isPrefix bool) (needed []ackBatch) {
	end := p.anyKeyBefore
	for _, k := range p.keys {
		if k.key == key || isPrefix && strings.HasPrefix(k.key, key) {
			end = max(end, k.offset+1)
		}
	}
	if end == 0 {
		return nil
	}
	for _, batch := range p.batches {
		needed = append(needed, ackBatch{began: batch.began, highest: min(batch.highest, end-1)})
		if batch.highest >= end-1 {
			break
		}
	}
	return needed
}

// acks has the acknowledgements of this node that no read has found applied yet. Its lock is taken last.
type acks struct {
	mu      sync.Mutex
	byTopic map[string]map[int32]*partitionAcks
}

// add remembers an acknowledgement. It does not look at the ledger, because the publish would wait for its lock.
func (a *acks) add(topic string, key []byte, res PublishResult) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byTopic == nil {
		a.byTopic = make(map[string]map[int32]*partitionAcks)
	}
	if a.byTopic[topic] == nil {
		a.byTopic[topic] = make(map[int32]*partitionAcks)
	}
	if a.byTopic[topic][res.Partition] == nil {
		a.byTopic[topic][res.Partition] = new(partitionAcks)
	}
	a.byTopic[topic][res.Partition].add(key, res)
}

// partitions returns the partitions of a topic that have acknowledgements.
func (a *acks) partitions(topic string) []int32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.byTopic[topic]))
}

// neededBy forgets a partition's records before the offset applied, and returns the batches that a read must wait for.
func (a *acks) neededBy(tp TopicPartition, applied Offset, key []byte, isPrefix bool) []ackBatch {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.byTopic[tp.Topic][tp.Partition]
	if p == nil || p.removeBelow(applied) {
		delete(a.byTopic[tp.Topic], tp.Partition)
		return nil
	}
	return p.neededBy(shortKey(key), isPrefix)
}

// keepOnly forgets the topics that Kafka no longer lists.
func (a *acks) keepOnly(topics map[string]TopicMeta) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.byTopic, func(topic string, _ map[int32]*partitionAcks) bool {
		_, isListed := topics[topic]
		return !isListed
	})
}

// SourceTopic returns the topic in Kafka that a mapping reads, and true. For any other name it returns that name.
func (b *Bridge) SourceTopic(topic string) (source string, isMapping bool) {
	m := b.replica.Mapping(topic)
	if m == nil {
		return topic, false
	}
	return m.Source, true
}

// UnappliedWrites looks for the records of a key or prefix that this node has acknowledged, but not applied yet. For a
// mapping it looks for all records of its source, whose mapped keys are not known yet. It returns nil if there are
// none.
//
// await waits for those records, and reports whether the node has them all. It stops waiting for a partition as soon as
// one of its records is still missing a second after the acknowledgement. So a node that lags by more than that delays
// no read.
func (b *Bridge) UnappliedWrites(topic string, key []byte, isPrefix bool) (await func(context.Context) bool) {
	source, isMapping := b.SourceTopic(topic)
	partitions := b.acks.partitions(source)
	if len(partitions) == 0 {
		return nil
	}
	view, _ := b.replica.Topic(topic)
	if !view.Exposed {
		return nil
	}
	if isMapping {
		key, isPrefix = nil, true
	}
	needed := make(map[int32][]ackBatch)
	for _, partition := range partitions {
		if key != nil && !isPrefix && !view.OfState().Scattered && partition != PartitionFor(key, view.Partitions) {
			continue
		}
		tp := TopicPartition{Topic: source, Partition: partition}
		// The topic and its mappings share the acknowledgements, so each stays until the last of them has applied it.
		var applied Offset
		p := b.replica.StartedPartition(tp)
		if p != nil {
			applied = p.AppliedEverywhere()
		}
		batches := b.acks.neededBy(tp, applied, key, isPrefix)
		if len(batches) > 0 {
			needed[partition] = batches
		}
	}
	if len(needed) == 0 {
		return nil
	}
	return func(ctx context.Context) bool { return b.awaitApplied(ctx, topic, needed) }
}

func (b *Bridge) awaitApplied(ctx context.Context, topic string, needed map[int32][]ackBatch) (hasAll bool) {
	for partition, batches := range needed {
		for _, batch := range batches {
			if b.awaitBatch(ctx, TopicPartition{Topic: topic, Partition: partition}, batch) != nil {
				break
			}
		}
	}
	// A partition that was given up may have caught up during the wait for another, so the result needs a new look.
	for partition, batches := range needed {
		p := b.replica.StartedPartition(TopicPartition{Topic: topic, Partition: partition})
		if p == nil || p.Applied() <= batches[len(batches)-1].highest {
			return false
		}
	}
	return true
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
