package replica

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// Kafka does not say how new its deleted records were. This file finds out whether they were all older than a time. It
// searches no old segment for that, because those may be in tiered storage.

const (
	// evidenceTimeout limits each request for evidence that a lookup can do without.
	evidenceTimeout = time.Second
	// logPolicyTTL is how long a topic's settings are reused.
	logPolicyTTL = time.Minute
)

// timeAfterDeleted returns a time from which Kafka has deleted no record. That is since, if there is evidence for it.
func (b *Replica) timeAfterDeleted(ctx context.Context, p *Partition, span ledgerSpan, a timeAnswer, since int64) (int64, error) {
	older, isSure := p.OlderThan(time.UnixMilli(since))
	if a.earliest == 0 || isSure && older >= a.earliest {
		return since, nil
	}
	policy := b.logPolicy(ctx, p.From.Topic)
	// The deleted records count as older if a record that remains is.
	hasOlder := a.Offset > a.earliest
	if hasOlder && policy.IsCompacted { // Its offsets may have no records, but Kafka keeps no such topic in tiered storage.
		var err error
		hasOlder, err = b.hasOlderRecord(ctx, p, span, a, since)
		if err != nil {
			return 0, err
		}
	}
	if hasOlder || b.wereDeletedBefore(ctx, p, a.earliest, since, policy.Retention) {
		return since, nil
	}
	now := time.Now().UnixMilli()
	if a.Timestamp < 0 {
		return now, nil
	}
	return min(a.Timestamp+1, now), nil
}

// An oldestRecord has the timestamp of the first record after the deleted ones. It says as much about them after
// compaction has removed it.
type oldestRecord struct {
	reset     port.Epoch
	earliest  port.Offset
	timestamp int64
}

// hasOlderRecord reports whether a record lies between the deleted ones and the answer. That record is cached, because
// finding it takes a fetch if compaction has emptied the first segment.
func (b *Replica) hasOlderRecord(ctx context.Context, p *Partition, span ledgerSpan, a timeAnswer, since int64) (bool, error) {
	known := p.oldestRecord.Load()
	if known != nil && known.reset == span.reset && known.earliest == a.earliest && known.timestamp < since {
		return true, nil
	}
	oldest, err := b.findTime(ctx, p, span, 1)
	if err == nil && oldest.Timestamp > 0 {
		p.oldestRecord.Store(&oldestRecord{reset: span.reset, earliest: a.earliest, timestamp: oldest.Timestamp})
	}
	return oldest.Offset < a.Offset, err
}

// wereDeletedBefore reports whether the records before earliest were older than a time. The topic's retention alone shows
// that only for records that the cluster has never read, because an operator may have deleted records early.
func (b *Replica) wereDeletedBefore(ctx context.Context, p *Partition, earliest port.Offset, since int64, retention time.Duration) bool {
	// Retention deletes only records from before expiry. If that is negative, an operator has deleted them.
	expiry := time.Now().UnixMilli() - retention.Milliseconds()
	isRetained := retention > 0 && expiry > 0 && since >= expiry
	wereUnread := false
	p.View(func(l *ledger.Ledger) { wereUnread = l.Started() && l.HasUnread() && earliest <= l.First() })
	if wereUnread {
		return isRetained || p.HasReadSince(since)
	}
	last, isExact := b.lastSampleBefore(ctx, p, earliest)
	return last > 0 && (isExact && last < since || isRetained && last < expiry)
}

// lastSampleBefore returns the largest timestamp that a time index has before an offset, or 0. isExact means that no record
// lies between that one and the offset. Voters keep their indexes across restarts, so they are asked if this node's has none.
func (b *Replica) lastSampleBefore(ctx context.Context, p *Partition, offset port.Offset) (timestamp int64, isExact bool) {
	look := func(encoded []byte) {
		var samples []ledger.Sample
		p.View(func(l *ledger.Ledger) { samples = samplesIn(encoded, p.TP, l) })
		for i, s := range samples {
			if s.Offset >= offset || s.Timestamp < timestamp {
				continue
			}
			timestamp, isExact = s.Timestamp, s.Offset+1 == offset
			if i+1 < len(samples) { // Transaction markers may follow the sample.
				_, most := s.RecordsUntil(samples[i+1])
				isExact = isExact || most == 1
			}
		}
	}
	look(b.TimeIndex(p.TP))
	if b.cfg.Peers != nil && timestamp == 0 {
		ctx, cancel := context.WithTimeout(ctx, evidenceTimeout)
		defer cancel()
		for _, encoded := range b.cfg.Peers.TimeIndexes(ctx, p.TP) {
			look(encoded)
		}
	}
	return timestamp, isExact
}

// samplesIn returns the samples of a partition in an encoded time index, which may be nil.
func samplesIn(encoded []byte, tp port.TopicPartition, l *ledger.Ledger) []ledger.Sample {
	indexes, err := ledger.DecodeTimeIndexes(encoded)
	if err != nil || indexes[tp] == nil || !l.Started() {
		return nil
	}
	return indexes[tp].Samples(l)
}

// logPolicies has the settings of the topics that lookups have recently needed.
type logPolicies struct {
	mu      sync.Mutex
	byTopic map[string]port.LogPolicy
	since   time.Time // All entries expire together.
}

// logPolicy returns a topic's settings, or the zero value if Kafka does not say soon.
func (b *Replica) logPolicy(ctx context.Context, topic string) port.LogPolicy {
	known := &b.logPolicies
	known.mu.Lock()
	if time.Since(known.since) > logPolicyTTL {
		known.byTopic, known.since = map[string]port.LogPolicy{}, time.Now()
	}
	policy, isKnown := known.byTopic[topic]
	known.mu.Unlock()
	if isKnown {
		return policy
	}
	// Others share the result, so it must not depend on whether this reader stays.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), evidenceTimeout)
	defer cancel()
	policy, _ = b.cfg.Offsets.LogPolicy(ctx, topic)
	known.mu.Lock()
	defer known.mu.Unlock()
	known.byTopic[topic] = policy
	return policy
}
