package bridge

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// startOpFor returns the operation that starts the ledger of a partition: where an earlier cluster
// ended according to the consumer group's commits, else at the first record if the partition is
// new, else according to the policy.
func (b *Bridge) startOpFor(ctx context.Context, tp TopicPartition, m TopicMeta, before topicPast) (*ledger.StartOp, error) {
	o := &ledger.StartOp{TP: tp, Topic: m.ID, Partitions: m.Partitions, AtStart: m.Partitions}
	// Keys move to an added partition. Other coordinators may notice only after its first records.
	o.Scattered = tp.Partition >= before.atStart
	if c, ok := before.commits[tp]; ok {
		old, ours, err := ledger.ParseMetadata(c.Metadata, c.Offset)
		switch {
		case err != nil:
			b.log.Warn().Err(err).Str("topic", tp.Topic).Int32("partition", tp.Partition).
				Msg("cannot read the commit metadata: new epochs start at the committed offset")
			o.First = c.Offset
			return o, nil
		case ours:
			old.TP, old.Partitions = tp, min(old.AtStart, m.Partitions) // noteGrowth adds a growth since then.
			return b.adopt(ctx, &old, m)
		default:
			o.First = c.Offset
			return o, nil
		}
	}
	var err error
	switch {
	case o.Scattered: // added: clients of the topic get a gap if Kafka no longer has its first records
	case m.HiddenUntil != 0:
		o.First, err = b.revealedStart(ctx, tp, time.UnixMilli(m.HiddenUntil))
	case b.isNew(tp, m, before):
		o.First, err = b.cfg.Offsets.Earliest(ctx, tp)
	default:
		o.First, err = b.policyStart(ctx, tp)
	}
	if err != nil {
		return nil, fmt.Errorf("ask Kafka for the first offset to read of %v: %w", tp, err)
	}
	return o, nil
}

// policyStart returns the offset at which a partition starts according to the StartPolicy.
func (b *Bridge) policyStart(ctx context.Context, tp TopicPartition) (Offset, error) {
	switch {
	case b.cfg.Start.Earliest:
		return b.cfg.Offsets.Earliest(ctx, tp)
	case b.cfg.Start.Age > 0:
		return b.startAtTime(ctx, tp, time.Now().Add(-b.cfg.Start.Age))
	}
	return b.cfg.Offsets.Latest(ctx, tp)
}

// startAtTime returns the offset at which a partition starts to get the records from a time on.
func (b *Bridge) startAtTime(ctx context.Context, tp TopicPartition, t time.Time) (Offset, error) {
	found, err := b.findTime(ctx, tp, t)
	if err == nil && found.IsEstimate() {
		b.log.Warn().Str("topic", tp.Topic).Int32("partition", tp.Partition).Int64("offset", int64(found.Offset)).Int64("checked", int64(found.Checked)).
			Msg("Kafka cannot search this partition by time, so its start is an estimate: records with timestamps far out of order may be skipped")
	}
	return found.Offset, err
}

// adopt completes the start of a partition that an earlier cluster has read. That cluster had
// delivered records for up to a second or so after its last commit. Each of them had a position in
// the last epoch, by the same arithmetic, or, if the coordinator changed in that second, in a later
// epoch, which stays unknown because no epoch gets its number again. So the last epoch is extended
// to the end of Kafka's log, and its positions keep their meaning. After a change of leader in
// Kafka the log may have been truncated, and offsets may belong to other records than those that
// were delivered. So the extension ends with the leader epoch of the commit.
func (b *Bridge) adopt(ctx context.Context, o *ledger.StartOp, m TopicMeta) (*ledger.StartOp, error) {
	if o.Topic != m.ID && !o.Topic.IsZero() && !m.ID.IsZero() {
		// The topic was created again: none of its records was delivered, and the coordinator
		// resets the ledger next.
		return o, nil
	}
	end, err := b.cfg.Offsets.Latest(ctx, o.TP)
	if err != nil {
		return nil, fmt.Errorf("ask for the end of %v: %w", o.TP, err)
	}
	if last := o.Leaders.Last(); last != NoLeaderEpoch {
		leader, until, err := b.cfg.Offsets.EpochEnd(ctx, o.TP, last)
		switch {
		case err != nil:
			return nil, fmt.Errorf("ask for the end of leader epoch %d of %v: %w", last, o.TP, err)
		case leader != last: // the coordinator finds out where the log was truncated when it reads it
			return o, nil
		}
		end = min(end, until)
	}
	if e := &o.Epochs[len(o.Epochs)-1]; end > e.End {
		e.End = end
	}
	return o, nil
}

// PartitionsAtStart returns how many partitions a topic had when the cluster started to read it.
// Later ones are read from their first record. Before anything was read it returns the highest
// number.
func (b *Bridge) PartitionsAtStart(topic string) int32 {
	n := int32(math.MaxInt32)
	m, _ := b.replica.TopicMeta(topic)
	for i := range m.Partitions {
		if p := b.replica.Lookup(TopicPartition{Topic: topic, Partition: i}); p != nil {
			p.View(func(l *ledger.Ledger) {
				if l.Started() {
					n = min(n, l.AtStart())
				}
			})
		}
	}
	return n
}

// topicPast is what is known about a topic before its partitions start.
type topicPast struct {
	commits map[TopicPartition]CommitOffset // the consumer group's commits
	// atStart is how many partitions the topic had when this cluster, or an earlier one, started to
	// read it. It comes from the ledgers and from the commits, because this node may not have the
	// other groups' newest entries yet. If neither has it: math.MaxInt32.
	atStart int32
	// isTranslated means that a commit has another offset than its metadata, as in a mirror.
	isTranslated bool
}

// pasts returns the commits of topics, with one request for all of them.
func (b *Bridge) pasts(ctx context.Context, topics []string) (map[string]topicPast, error) {
	var tps []TopicPartition
	out := make(map[string]topicPast, len(topics))
	for _, topic := range topics {
		m, _ := b.replica.TopicMeta(topic)
		for i := range m.Partitions {
			tps = append(tps, TopicPartition{Topic: topic, Partition: i})
		}
		out[topic] = topicPast{commits: map[TopicPartition]CommitOffset{}, atStart: b.PartitionsAtStart(topic)}
	}
	commits, err := b.cfg.Committed.Committed(ctx, tps)
	if err != nil {
		return nil, err
	}
	for tp, c := range commits {
		h, asked := out[tp.Topic]
		if !asked {
			continue
		}
		h.commits[tp] = c
		if o, ours, err := ledger.ParseEpochs(c.Metadata); err == nil && ours {
			h.atStart = min(h.atStart, o.AtStart)
			h.isTranslated = h.isTranslated || o.First != c.Offset
		}
		out[tp.Topic] = h
	}
	return out, nil
}

// isNew reports whether a partition was created after the cluster had started to read the topic, or
// after this process had started. Then it is read from its first record, whatever the policy says.
func (b *Bridge) isNew(tp TopicPartition, m TopicMeta, before topicPast) bool {
	if !m.Initial || tp.Partition >= before.atStart {
		return true
	}
	return tp.Partition >= b.replica.TopicInfo(tp.Topic).FirstPartitions
}
