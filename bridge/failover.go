package bridge

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mirror"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// After a failover, each coordinator moves its ledgers to the offsets that their records have in the mirror
// (ledger/move.go). Package mirror finds these offsets.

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

// Replaced returns the exposed partitions whose topic has got another id within the same Kafka cluster id, and whose
// ledgers have not followed yet.
func (b *Bridge) Replaced() (tps []TopicPartition) {
	for _, p := range b.replica.Partitions() {
		m, _ := b.replica.TopicMeta(p.TP.Topic)
		if p.From == p.TP && b.HasStarted(p.TP) && b.isInThisKafka(p) && b.readAnother(p, m) {
			tps = append(tps, p.TP)
		}
	}
	return tps
}

// TimeIndex answers Peers.TimeIndexes of other voters.
func (b *Bridge) TimeIndex(tp TopicPartition) []byte { return b.replica.TimeIndex(tp) }

// beforeMove returns what the cluster knows of a started partition. The commits are those in the mirror.
func (b *Bridge) beforeMove(ctx context.Context, p *replica.Partition, commits map[TopicPartition]CommitOffset) mirror.Partition {
	former := mirror.Partition{TP: p.TP}
	former.Ledger, former.Samples = b.replica.Samples(ctx, p)
	commit, ok := commits[p.TP]
	if ok {
		former.Commit = &commit
	}
	return former
}

// isSameLog reports whether a topic is the one that a ledger has read, as when Kafka has only got a new cluster id.
func isSameLog(l *ledger.Ledger, m TopicMeta) bool { return l.Topic() == m.ID && !m.ID.IsZero() }

// followFailover moves a started ledger to the Kafka that this node uses. It returns the midScan that proposes the move,
// or nil if the offsets can stay.
func (s *starter) followFailover(ctx context.Context, p *replica.Partition, m TopicMeta, before topicPast) (*midScan, error) {
	b := s.c.b
	former := b.beforeMove(ctx, p, before.commits)
	former.SkipsSurplus = b.cfg.SkipsSurplus != nil && b.cfg.SkipsSurplus()
	if former.Ledger.Failover() > b.failover() {
		return nil, errOtherKafka
	}
	if err := s.current(ctx, p.TP.Topic, m); err != nil {
		return nil, err
	}
	if isSameLog(former.Ledger, m) {
		_, err := s.c.proposeOps(&ledger.FailoverOp{TP: p.TP, Failover: b.failover()}).Wait()
		return nil, err
	}
	found, err := b.searchKafka(ctx, former)
	if err != nil {
		return nil, err
	}
	return s.moveToMirror(former, m, found), nil
}

// followCopy is for a topic that has got another id. Usually it was created again, and followCopy returns nil. But if it
// has the ledger's records, it is a copy, as in a mirror that has the cluster id of the first Kafka.
func (s *starter) followCopy(ctx context.Context, p *replica.Partition, m TopicMeta) (*midScan, error) {
	b := s.c.b
	// A move to a mirror needs a restart. A topic that is refilled meanwhile may differ in records that are no samples.
	if !m.Initial || b.cfg.Failover == nil {
		return nil, nil
	}
	// A topic that was created again must not wait for the consumer group. Without commits there are only more duplicates.
	before, _ := s.pasts.Ask(ctx, struct{}{}, p.TP.Topic)
	if !before.isTranslated {
		before.commits = nil
	}
	former := b.beforeMove(ctx, p, before.commits)
	found, err := b.searchKafka(ctx, former)
	if err != nil || !found.IsCopy() {
		return nil, err
	}
	return s.moveToMirror(former, m, found), nil
}

// startFromMirror returns the midScan that starts a ledger from a commit which MirrorMaker has translated, or nil if
// the partition has no such commit. It is for a cluster that has lost its disks together with its first Kafka.
func (s *starter) startFromMirror(ctx context.Context, tp TopicPartition, m TopicMeta, before topicPast) (*midScan, error) {
	commit := before.commits[tp]
	committed, isOurs, err := ledger.ParseEpochs(commit.Metadata)
	// A topic that was created again has another id too, but only a mirror has other offsets than the metadata.
	isMirror := before.isTranslated && (committed.Topic != m.ID || m.ID.IsZero())
	if err != nil || !isOurs || !isMirror {
		return nil, nil
	}
	committed.Partitions = m.Partitions
	former := mirror.Partition{TP: tp, Ledger: new(ledger.Ledger), Commit: &commit}
	former.Ledger.Start(s.c.term, committed)
	found, err := s.c.b.searchKafka(ctx, former)
	if err != nil {
		return nil, err
	}
	return s.moveToMirror(former, m, found), nil
}

// searchKafka looks for the records of a former ledger in the Kafka that this node uses.
func (b *Bridge) searchKafka(ctx context.Context, former mirror.Partition) (*mirror.Result, error) {
	kafka := mirror.Kafka{Offsets: b.unguarded, Replayer: b.cfg.Replayer, Normalize: b.replica.PrependSchemas, Scans: b.mirrorScans}
	return mirror.Search(context.WithValue(ctx, forMove{}, true), kafka, former)
}

// moveToMirror returns the midScan that proposes the move of a former ledger.
func (s *starter) moveToMirror(former mirror.Partition, m TopicMeta, found *mirror.Result) *midScan {
	b, tp := s.c.b, former.TP
	move := former.Ledger.PlanMove(found.Translation)
	move.TP, move.Topic, move.Reason, move.Failover = tp, m.ID, ReasonFailover, b.failover()
	move.Number = ledger.NextNumber(former.Ledger.Epochs().Last().Epoch, b.cfg.Now())
	b.log.Info().Str("topic", tp.Topic).Int32("partition", tp.Partition).Int64("former_offset", int64(former.Ledger.Next())).
		Int64("offset", int64(move.Next)).Int64("end", int64(found.End())).Int64("surplus", found.Surplus()).Str("by", string(found.Method)).
		Msg("found where the partition continues in the mirror")
	r := scanBeforeMove(s.c, move)
	r.applied = func() {
		p := b.replica.StartedPartition(tp)
		if p != nil {
			b.replica.KeepMatches(p, found.Matches)
		}
	}
	return r
}

// starts returns the operations that start a ledger in the Kafka that this node uses.
func (c *coordinator) starts(o ledger.StartOp) []ledger.Op {
	ops := []ledger.Op{c.numbered(o)}
	if failover := c.b.failover(); failover != 0 {
		ops = append(ops, &ledger.FailoverOp{TP: o.TP, Failover: failover})
	}
	return ops
}
