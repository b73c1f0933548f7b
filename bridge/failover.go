package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// After a failover, each coordinator moves its ledgers to the offsets that their records have in the mirror
// (ledger/move.go). It has three sources for them, in this order:
//
//  1. The records of its time index that the mirror has with the same timestamp and checksum. These offsets are exact.
//  2. The consumer group's offset, which MirrorMaker 2 has translated or an operator has set.
//  3. If the mirror has other timestamps, as with LogAppendTime: its offsets for the times of these records.

// maxBackdating is by how much the timestamps in a mirror may be below those of the same records in the first Kafka,
// if a ledger moves by time alone.
const maxBackdating = time.Minute

// recordFinder is an Offsets that also returns the timestamp of the record that it finds, as kafkaio.Offsets does.
// The timestamp is negative if there is no such record.
type recordFinder interface {
	RecordAtTime(ctx context.Context, tp TopicPartition, t time.Time) (o Offset, timestamp int64, err error)
}

// failover returns the number of the Kafka cluster that this node uses.
func (b *Bridge) failover() ledger.Failover {
	if b.cfg.Failover == nil {
		return 0
	}
	return ledger.Failover(b.cfg.Failover())
}

// isInThisKafka reports whether the offsets of a started partition are those of the Kafka that this node uses.
func (b *Bridge) isInThisKafka(p *replica.Partition) (is bool) {
	p.View(func(l *ledger.Ledger) { is = l.Failover() == b.failover() })
	return is
}

// Unmoved returns the exposed partitions whose offsets are those of another Kafka than the one that this node uses.
func (b *Bridge) Unmoved() (tps []TopicPartition) {
	for _, p := range b.replica.Partitions() {
		if b.HasStarted(p.TP) && !b.isInThisKafka(p) {
			tps = append(tps, p.TP)
		}
	}
	return tps
}

// NotMirrored returns the topics with partitions that the cluster has read in another Kafka, and that this one lacks.
// They include topics that were deleted before the failover.
func (b *Bridge) NotMirrored() (topics []string) {
	for _, p := range b.replica.GonePartitions() {
		if b.cfg.TopicIDs != nil && b.cfg.TopicIDs.Selects(p.TP.Topic) && b.HasStarted(p.TP) && !b.isInThisKafka(p) {
			topics = append(topics, p.TP.Topic)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// FailoverChanged must be called after Config.Failover has changed.
func (b *Bridge) FailoverChanged() { b.wakeCoordinators(true) }

// followFailover moves a started ledger to the Kafka that this node uses. It returns the recall that proposes the move,
// or nil if the offsets can stay.
func (s *starter) followFailover(ctx context.Context, p *replica.Partition, m TopicMeta, before topicPast) (*recall, error) {
	b := s.c.b
	var former *ledger.Ledger
	var samples []ledger.Sample
	p.View(func(l *ledger.Ledger) { former, samples = l.Clone(), b.replica.Samples(p.TP, l) })
	if former.Failover() > b.failover() {
		return nil, errOtherKafka
	}
	if err := s.current(ctx, p.TP.Topic, m); err != nil {
		return nil, err
	}
	if former.Topic() == m.ID && !m.ID.IsZero() { // Kafka has got a new cluster id, but has kept its logs.
		_, err := s.c.proposeOps(&ledger.FailoverOp{TP: p.TP, Failover: b.failover()}).Wait()
		return nil, err
	}
	var bounds []ledger.Bound
	if commit, ok := before.commits[p.TP]; ok {
		bounds = translatedCommit(commit, former)
	}
	return s.moveToMirror(ctx, p.TP, m, former, samples, bounds)
}

// translatedCommit returns what the consumer group's commit in a mirror says about the offsets of a ledger.
func translatedCommit(commit CommitOffset, former *ledger.Ledger) []ledger.Bound {
	// MirrorMaker keeps the metadata, which ends at the offset that it has translated.
	committed, isOurs, err := ledger.ParseEpochs(commit.Metadata)
	switch {
	case err != nil:
		return nil
	case !isOurs:
		return []ledger.Bound{{Offset: former.Next(), InMirror: commit.Offset}}
	case committed.Topic != former.Topic(): // It is from an earlier time in this Kafka.
		return nil
	}
	// The ledger may have moved or been truncated since, and then that offset has another meaning.
	last := committed.Epochs.Last()
	if last.Epoch < former.LastReset() {
		return nil
	}
	return []ledger.Bound{{Offset: last.End, InMirror: commit.Offset}}
}

// startFromMirror returns the recall that starts a ledger from a commit which MirrorMaker has translated, or nil if
// the partition has no such commit. It is for a cluster that has lost its disks together with its first Kafka.
func (s *starter) startFromMirror(ctx context.Context, tp TopicPartition, m TopicMeta, before topicPast) (*recall, error) {
	commit := before.commits[tp]
	committed, isOurs, err := ledger.ParseEpochs(commit.Metadata)
	// A topic that was created again has another id too, but only a mirror has other offsets than the metadata.
	isMirror := before.isTranslated && (committed.Topic != m.ID || m.ID.IsZero())
	if err != nil || !isOurs || !isMirror {
		return nil, nil
	}
	if s.c.b.cfg.Replicator.Lacks(KnowsMoves) {
		return nil, errors.New("this Kafka is a mirror of the one that the consumer group has read, which needs a release after 0.5.0 on all voters")
	}
	committed.Partitions = m.Partitions
	former := new(ledger.Ledger)
	former.Start(s.c.term, committed)
	return s.moveToMirror(ctx, tp, m, former, nil, translatedCommit(commit, former))
}

// moveToMirror looks for the records of a former ledger in Kafka, and returns the recall that proposes the move.
func (s *starter) moveToMirror(ctx context.Context, tp TopicPartition, m TopicMeta, former *ledger.Ledger, samples []ledger.Sample, committed []ledger.Bound) (*recall, error) {
	b := s.c.b
	matches, err := b.findSamples(ctx, tp, samples)
	if err != nil {
		return nil, err
	}
	bounds, by := committed, "the consumer group's offset"
	switch {
	case len(matches) > 0:
		by = "records with the same timestamp"
	case len(samples) > 0:
		if bounds, err = b.boundsByTime(ctx, tp, samples); err != nil {
			return nil, err
		}
		bounds, by = append(bounds, committed...), "time"
	case len(committed) == 0:
		by = "the start of the log"
	}
	earliest, err := b.unguarded.Earliest(ctx, tp)
	if err != nil {
		return nil, err
	}
	latest, err := b.unguarded.Latest(ctx, tp)
	if err != nil {
		return nil, err
	}
	move := former.PlanMove(former.Mirror(matches, bounds, earliest, latest))
	move.TP, move.Topic, move.Reason, move.Failover = tp, m.ID, ReasonFailover, b.failover()
	move.Number = ledger.NextNumber(former.Epochs().Last().Epoch, b.cfg.Now())
	b.log.Info().Str("topic", tp.Topic).Int32("partition", tp.Partition).Int64("former_offset", int64(former.Next())).
		Int64("offset", int64(move.Next)).Int64("end", int64(latest)).Str("by", by).Msg("found where the partition continues in the mirror")
	return recallMove(s.c, move), nil
}

// findSamples returns the samples whose records Kafka has.
func (b *Bridge) findSamples(ctx context.Context, tp TopicPartition, samples []ledger.Sample) (matches []ledger.Match, err error) {
	kafka, ok := b.unguarded.(recordFinder)
	if !ok {
		return nil, nil
	}
	for _, sample := range samples {
		offset, timestamp, err := kafka.RecordAtTime(ctx, tp, time.UnixMilli(sample.Timestamp))
		if err != nil {
			return nil, fmt.Errorf("look for the records of %v in the mirror: %w", tp, err)
		}
		if timestamp != sample.Timestamp {
			continue
		}
		// It may be another record of the same millisecond, above all if the mirror has timestamps of its own.
		match := ledger.Match{Sample: sample, InMirror: offset}
		switch isSame, err := b.hasRecord(ctx, tp, match); {
		case err != nil:
			return nil, err
		case isSame:
			matches = append(matches, match)
		}
	}
	return matches, nil
}

// hasRecord reports whether Kafka has the key and the value of a sample at the offset that its timestamp has given.
func (b *Bridge) hasRecord(ctx context.Context, tp TopicPartition, m ledger.Match) (has bool, err error) {
	one := ReplayRange{TP: tp, From: m.InMirror, To: m.InMirror + 1, One: true, Impatient: true}
	err = b.cfg.Replayer.Replay(context.WithValue(ctx, forMove{}, true), one, func(f Fetched) error {
		for _, r := range b.replica.PrependSchemas(tp.Topic, f.Records) { // The time index has seen them like this.
			has = has || r.Offset == m.InMirror && ledger.Checksum(&r) == m.Checksum
		}
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("read offset %d of %v in the mirror: %w", m.InMirror, tp, err)
	}
	return has, nil
}

// boundsByTime returns for each sample an offset in Kafka before which all records are older.
func (b *Bridge) boundsByTime(ctx context.Context, tp TopicPartition, samples []ledger.Sample) (bounds []ledger.Bound, err error) {
	for _, sample := range samples {
		offset, err := b.unguarded.AtTime(ctx, tp, time.UnixMilli(sample.Timestamp).Add(-maxBackdating))
		if err != nil {
			return nil, fmt.Errorf("look for the records of %v in the mirror: %w", tp, err)
		}
		bounds = append(bounds, ledger.Bound{Offset: sample.Offset, InMirror: offset})
	}
	return bounds, nil
}

// starts returns the operations that start a ledger in the Kafka that this node uses.
func (c *coordinator) starts(o ledger.StartOp) []ledger.Op {
	ops := []ledger.Op{c.numbered(o)}
	if failover := c.b.failover(); failover != 0 {
		ops = append(ops, &ledger.FailoverOp{TP: o.TP, Failover: failover})
	}
	return ops
}
