package bridge

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
)

// ResolveTime returns where a reader begins in a partition: at the first record whose timestamp is at least since, in
// unix milliseconds. It never goes further back than a resume can. An error is an *UnavailableError.
func (b *Bridge) ResolveTime(ctx context.Context, tp TopicPartition, since int64) (port.TimeStart, error) {
	ctx, cancel := context.WithTimeout(ctx, replica.ResolveTimeout)
	defer cancel()
	start, err := b.resolveTime(ctx, tp, since)
	if err != nil {
		return start, replica.Unavailable(fmt.Errorf("look up a time in %v: %w", tp, err))
	}
	return start, nil
}

func (b *Bridge) resolveTime(ctx context.Context, tp TopicPartition, since int64) (port.TimeStart, error) {
	// Each lookup also asks the guarded Offsets, and so fails during a failover.
	finder, ok := b.unguarded.(port.RecordFinder)
	if !ok {
		return port.TimeStart{}, errors.ErrUnsupported
	}
	p, err := b.replica.WaitStarted(ctx, tp)
	if err != nil {
		return port.TimeStart{}, err
	}
	start, err := p.ResolveTime(ctx, replica.TimedOffsets{Offsets: b.cfg.Offsets, RecordFinder: finder}, since)
	unindexed := state.UnindexedTo(p)
	if unindexed.After(start.TombstonesAfter) {
		start.TombstonesAfter = unindexed
	}
	return start, err
}
