package bridge

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// During a failover, a node uses the mirror before its ledgers have moved there, or still uses the first Kafka after
// they have. Offsets in a ledger then mean other records in Kafka. So all requests about such a partition fail, and
// their callers retry as they do while Kafka is down. Only the move itself gets through.

var errOtherKafka = errors.New("the partition's offsets are those of another Kafka cluster: a failover is under way")

// checkKafka returns errOtherKafka if a partition's ledger belongs to another Kafka than this node uses. The ledger of
// a topic that is no longer exposed never moves, and nothing depends on its offsets.
func (b *Bridge) checkKafka(tp TopicPartition) error {
	p := b.replica.StartedPartition(tp)
	if p == nil || b.isInThisKafka(p) {
		return nil
	}
	if m, isListed := b.replica.TopicMeta(tp.Topic); isListed && !m.Exposed {
		return nil
	}
	return errOtherKafka
}

// guardedOffsets is the Offsets of all parts of a Bridge.
type guardedOffsets struct{ b *Bridge }

func (g guardedOffsets) Earliest(ctx context.Context, tp TopicPartition) (Offset, error) {
	return g.ask(tp, func() (Offset, error) { return g.b.unguarded.Earliest(ctx, tp) })
}

func (g guardedOffsets) Latest(ctx context.Context, tp TopicPartition) (Offset, error) {
	return g.ask(tp, func() (Offset, error) { return g.b.unguarded.Latest(ctx, tp) })
}

func (g guardedOffsets) End(ctx context.Context, tp TopicPartition) (Offset, error) {
	return g.ask(tp, func() (Offset, error) { return g.b.unguarded.End(ctx, tp) })
}

func (g guardedOffsets) EpochEnd(ctx context.Context, tp TopicPartition, of LeaderEpoch) (leader LeaderEpoch, end Offset, err error) {
	end, err = g.ask(tp, func() (end Offset, err error) {
		leader, end, err = g.b.unguarded.EpochEnd(ctx, tp, of)
		return end, err
	})
	return leader, end, err
}

func (g guardedOffsets) LogPolicy(ctx context.Context, topic string) (port.LogPolicy, error) {
	return g.b.unguarded.LogPolicy(ctx, topic)
}

func (g guardedOffsets) RecordAtTime(ctx context.Context, tp TopicPartition, t time.Time) (offset Offset, timestamp int64, err error) {
	offset, err = g.ask(tp, func() (found Offset, err error) {
		found, timestamp, err = g.b.unguarded.RecordAtTime(ctx, tp, t)
		return found, err
	})
	return offset, timestamp, err
}

func (g guardedOffsets) NewestRecord(ctx context.Context, tp TopicPartition) (Offset, int64) {
	offset, timestamp := g.b.unguarded.NewestRecord(ctx, tp)
	if g.b.checkKafka(tp) != nil {
		return -1, -1
	}
	return offset, timestamp
}

func (g guardedOffsets) SkipUncommitted(ctx context.Context, tp TopicPartition, from, to Offset) (Offset, error) {
	if err := g.b.checkKafka(tp); err != nil {
		return from, err
	}
	return g.b.unguarded.SkipUncommitted(ctx, tp, from, to)
}

// ask also checks after the request, which may have waited for the node's first connection to the mirror.
func (g guardedOffsets) ask(tp TopicPartition, request func() (Offset, error)) (Offset, error) {
	if err := g.b.checkKafka(tp); err != nil {
		return 0, err
	}
	offset, err := request()
	if err != nil {
		return 0, err
	}
	return offset, g.b.checkKafka(tp)
}

// guardedReplayer is the Replayer of all parts of a Bridge.
type guardedReplayer struct {
	b     *Bridge
	kafka Replayer
}

// forMove is the key of a context's value that lets a replay through before its partition has moved.
type forMove struct{}

func (g guardedReplayer) Replay(ctx context.Context, r ReplayRange, emit func(Fetched) error) error {
	if ctx.Value(forMove{}) != nil {
		return g.kafka.Replay(ctx, r, emit)
	}
	if err := g.b.checkKafka(r.TP); err != nil {
		return err
	}
	failover := g.b.failover()
	err := g.kafka.Replay(ctx, r, func(f Fetched) error {
		if g.b.failover() != failover || g.b.checkKafka(r.TP) != nil {
			return errOtherKafka
		}
		return emit(f)
	})
	if g.b.failover() != failover { // An error such as "out of range" would be about the other log.
		return errOtherKafka
	}
	return err
}
