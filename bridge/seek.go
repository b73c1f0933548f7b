package bridge

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mirror"
	"github.com/tidewire/tidewire/bridge/internal/timesearch"
)

// parallelSeeks is how many partitions of a group seek at the same time.
const parallelSeeks = 16

// LocalSeek makes the cluster continue at the first record from a time on, in those partitions of a topic that
// belong to a group. With the zero time it continues at the end of their logs. Subscribers get a gap.
// ErrNotCoordinator: this node does not lead the group, and some partitions may have moved.
func (b *Bridge) LocalSeek(ctx context.Context, group GroupID, topic string, to time.Time) error {
	c := b.coordinator(group)
	if c == nil {
		return ErrNotCoordinator
	}
	m, _ := b.replica.TopicMeta(topic)
	if !m.Exposed {
		return fmt.Errorf("node %s does not read topic %q: give all nodes the same TIDEWIRE_KAFKA_TOPICS", b.cfg.Node, topic)
	}
	seeks, ctx := errgroup.WithContext(ctx)
	seeks.SetLimit(parallelSeeks)
	for i := range m.Partitions {
		if tp := (TopicPartition{Topic: topic, Partition: i}); b.replica.GroupOf(tp) == group {
			seeks.Go(func() error { return c.seek(ctx, tp, m, to) })
		}
	}
	return seeks.Wait()
}

func (c *coordinator) seek(ctx context.Context, tp TopicPartition, m TopicMeta, to time.Time) error {
	b := c.b
	p := b.replica.StartedPartition(tp)
	if p == nil || b.readAnother(p, m) {
		return fmt.Errorf("the cluster has not started to read %v yet: try again", tp)
	}
	target, err := b.seekTarget(ctx, tp, to)
	if err != nil {
		return err
	}
	offset := target.Offset
	var move *ledger.MoveOp
	p.View(func(l *ledger.Ledger) {
		// The ledger may have passed the end that Kafka has just named.
		if offset == l.Next() || to.IsZero() && offset < l.Next() {
			return
		}
		move = l.PlanMove(l.Seek(offset))
		move.TP, move.Reason, move.Number = tp, ReasonSeek, ledger.NextNumber(l.Epochs().Last().Epoch, b.cfg.Now())
	})
	if move == nil {
		return nil
	}
	defer c.check(tp) // The Feed must continue at the new offset.
	scan := scanBeforeMove(c, move)
	for {
		err := scan.run(ctx)
		switch {
		case errors.Is(err, errMidScanIncomplete):
		case err != nil:
			return err
		case scan.wasRefused:
			return fmt.Errorf("%v has changed meanwhile, by another seek or because its topic was created again: try again", tp)
		default:
			return nil
		}
	}
}

// seekTarget asks Kafka where a seek continues.
func (b *Bridge) seekTarget(ctx context.Context, tp TopicPartition, to time.Time) (found timesearch.Result, err error) {
	if to.IsZero() {
		found.Offset, err = b.cfg.Offsets.Latest(ctx, tp)
		found.Checked = found.Offset
	} else {
		found, err = b.findTime(ctx, tp, to)
	}
	if err != nil {
		return found, fmt.Errorf("ask Kafka for the offset of %v: %w", tp, err)
	}
	return found, nil
}

// PlanSeek returns what LocalSeek would do to all partitions of a topic. It changes nothing.
func (b *Bridge) PlanSeek(ctx context.Context, topic string, to time.Time) (MovePlan, error) {
	m, _ := b.replica.TopicMeta(topic)
	seeks := make([]mirror.Seek, m.Partitions)
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(parallelForecasts)
	for i := range m.Partitions {
		requests.Go(func() (err error) {
			seeks[i], err = b.forecastSeek(ctx, TopicPartition{Topic: topic, Partition: i}, m, to)
			return err
		})
	}
	err := requests.Wait()
	return mirror.SeekPlan(topic, seeks), err
}

func (b *Bridge) forecastSeek(ctx context.Context, tp TopicPartition, m TopicMeta, to time.Time) (s mirror.Seek, err error) {
	p := b.replica.StartedPartition(tp)
	if p == nil || b.readAnother(p, m) {
		return s, fmt.Errorf("the cluster has not started to read %v yet", tp)
	}
	target, err := b.seekTarget(ctx, tp, to)
	s.To, s.IsEstimate = target.Offset, target.IsEstimate()
	p.View(func(l *ledger.Ledger) { s.From = l.Next() })
	if to.IsZero() {
		s.To = max(s.To, s.From)
	}
	if err != nil || to.UnixMilli() <= 0 {
		return s, err
	}
	earliest, err := b.cfg.Offsets.Earliest(ctx, tp)
	s.IsCutShort = earliest > 0 && s.To == earliest
	return s, err
}

// An IgnoredCommit is an offset that another program has committed for the consumer group, and at which the cluster
// does not continue, because its ledger decides that.
type IgnoredCommit struct {
	TP        TopicPartition
	Committed Offset
}

// IgnoredCommits returns those of the consumer group's commits that are ignored. The commits must have been read
// before the node's own could replace them.
func (b *Bridge) IgnoredCommits(commits map[TopicPartition]CommitOffset) (ignored []IgnoredCommit) {
	for tp, commit := range commits {
		_, isOurs, _ := ledger.ParseEpochs(commit.Metadata)
		p := b.replica.StartedPartition(tp)
		if isOurs || p == nil || !b.isInThisKafka(p) {
			continue
		}
		p.View(func(l *ledger.Ledger) {
			// A ledger that has started or moved since this node's start has taken the commit into account.
			if l.Epochs().OpenedBefore(b.created) && l.First() != commit.Offset {
				ignored = append(ignored, IgnoredCommit{TP: tp, Committed: commit.Offset})
			}
		})
	}
	return ignored
}
