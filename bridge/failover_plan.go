package bridge

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mirror"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// parallelForecasts is how many partitions a plan examines at the same time.
	parallelForecasts = 256
	// parallelScans is how many of them, or of the partitions that move, read a range of the mirror.
	parallelScans = 16
	// planCommitsTimeout is long, because a new Kafka creates its topic of commits at the first request.
	planCommitsTimeout = 30 * time.Second
)

// A MovePlan says what a failover or a seek will do to a topic.
type MovePlan = mirror.Plan

// A Mirror is a Kafka to which the cluster may fail over.
type Mirror struct {
	Topics    map[string]TopicMeta
	Offsets   Offsets
	Replayer  Replayer
	Committed OffsetStore
	// Reads reports whether the settings still expose a topic.
	Reads func(topic string) bool
	// SkipsSurplus is what Config.SkipsSurplus will return.
	SkipsSurplus bool
}

// PlanFailover returns what a failover to a mirror would do to each topic that the cluster has read. It changes
// nothing. It calls progress on the caller's goroutine.
func (b *Bridge) PlanFailover(ctx context.Context, to Mirror, progress func(begun, all int)) ([]MovePlan, error) {
	deleted := b.deletedTopics()
	partitions := b.partitionsToMove(func(topic string) bool {
		id, _ := b.WasRead(topic)
		isGoneInBoth := !id.IsZero() && deleted[topic] == id && to.Topics[topic].Partitions == 0
		return to.Reads(topic) && !isGoneInBoth
	})
	commits, err := to.commits(ctx, partitions)
	if err != nil {
		return nil, err
	}
	forecasts := make([]mirror.Forecast, len(partitions))
	var rowTimes []port.RowTimes
	searches, ctx := errgroup.WithContext(ctx)
	searches.SetLimit(parallelForecasts)
	for i, p := range partitions {
		progress(i, len(partitions))
		if i == 0 || partitions[i-1].TP.Topic != p.TP.Topic {
			rowTimes = b.state.RowTimes(p.TP.Topic)
		}
		var rows port.RowTimes
		if int(p.TP.Partition) < len(rowTimes) {
			rows = rowTimes[p.TP.Partition]
		}
		searches.Go(func() (err error) {
			forecasts[i], err = b.forecast(ctx, to, p, commits, rows)
			return err
		})
	}
	err = searches.Wait()
	if err != nil {
		return nil, err
	}

	var plans []MovePlan
	first, mirroredUntil := 0, mirror.NewestMatch(forecasts)
	for i, p := range partitions {
		if i+1 == len(partitions) || partitions[i+1].TP.Topic != p.TP.Topic {
			topic := mirror.Topic{Name: p.TP.Topic, PartitionsInMirror: int(to.Topics[p.TP.Topic].Partitions), IsEphemeral: p.TP.Topic == b.cfg.Presence}
			plans = append(plans, mirror.FailoverPlan(topic, forecasts[first:i+1], mirroredUntil))
			first = i + 1
		}
	}
	return plans, nil
}

// partitionsToMove returns the started partitions of the topics that the cluster reads, sorted.
func (b *Bridge) partitionsToMove(reads func(topic string) bool) []*replica.Partition {
	all := slices.DeleteFunc(slices.Concat(b.replica.Partitions(), b.replica.GonePartitions()), func(p *replica.Partition) bool {
		return p.From != p.TP || !reads(p.TP.Topic) || b.replica.StartedPartition(p.TP) != p || b.wasDropped(p.TP)
	})
	slices.SortFunc(all, func(a, b *replica.Partition) int { return ledger.CompareTP(a.TP, b.TP) })
	return slices.Compact(all)
}

// wasDropped reports whether a started partition is of a topic that was created again with fewer partitions.
func (b *Bridge) wasDropped(tp TopicPartition) (was bool) {
	p, first := b.replica.StartedPartition(tp), b.replica.StartedPartition(TopicPartition{Topic: tp.Topic})
	if p == nil || first == nil {
		return false
	}
	var id TopicID
	var failover ledger.Failover
	p.View(func(l *ledger.Ledger) { id, failover = l.Topic(), l.Failover() })
	first.View(func(l *ledger.Ledger) {
		was = tp.Partition >= l.Partitions() && l.Topic() != id && l.Failover() == failover
	})
	return was
}

func (m Mirror) has(tp TopicPartition) bool { return tp.Partition < m.Topics[tp.Topic].Partitions }

func (m Mirror) commits(ctx context.Context, partitions []*replica.Partition) (map[TopicPartition]CommitOffset, error) {
	var tps []TopicPartition
	for _, p := range partitions {
		if m.has(p.TP) {
			tps = append(tps, p.TP)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, planCommitsTimeout)
	defer cancel()
	commits, err := m.Committed.Committed(ctx, tps)
	if err != nil {
		return nil, fmt.Errorf("ask the mirror: %w", err)
	}
	return commits, nil
}

func (b *Bridge) forecast(ctx context.Context, to Mirror, p *replica.Partition, commits map[TopicPartition]CommitOffset, rows port.RowTimes) (mirror.Forecast, error) {
	if !to.has(p.TP) {
		return mirror.Forecast{Partition: p.TP.Partition, IsAbsent: true}, nil
	}
	former := b.beforeMove(ctx, p, commits)
	former.SkipsSurplus = to.SkipsSurplus
	if isSameLog(former.Ledger, to.Topics[p.TP.Topic]) {
		return mirror.Forecast{Partition: p.TP.Partition, Next: former.Ledger.Next()}, nil
	}
	found, err := mirror.Search(ctx, mirror.Kafka{Offsets: to.Offsets, Replayer: to.Replayer, Normalize: b.replica.PrependSchemas, Scans: b.mirrorScans}, former)
	if err != nil {
		return mirror.Forecast{}, err
	}
	return found.Forecast(ctx, rows)
}
