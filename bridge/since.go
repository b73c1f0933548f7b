package bridge

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// ResolveTime returns where a reader begins in a partition: at the first record whose timestamp is at least since, in
// unix milliseconds. With Config.MaxSince, to which the caller must limit since, that may be a record from before the
// cluster's start. An error is an *UnavailableError.
func (b *Bridge) ResolveTime(ctx context.Context, tp TopicPartition, since int64) (port.TimeStart, error) {
	ctx, cancel := waitctx.WithTimeout(ctx, replica.ResolveTimeout)
	defer cancel()
	start, err := b.resolveTime(ctx, tp, since)
	if err != nil {
		return start, replica.Unavailable(fmt.Errorf("look up a time in %v: %w", tp, err))
	}
	return start, nil
}

func (b *Bridge) resolveTime(ctx context.Context, tp TopicPartition, since int64) (port.TimeStart, error) {
	p, err := b.replica.WaitStarted(ctx, tp)
	if err != nil {
		return port.TimeStart{}, err
	}
	return b.replica.ResolveTime(ctx, p, since)
}

// HasReadSince reports whether the cluster reads all records that were written to a partition from a time on, in unix
// milliseconds. Only of those does it know whether their keys are where murmur2 puts them.
func (b *Bridge) HasReadSince(tp TopicPartition, since int64) bool {
	p := b.replica.StartedPartition(tp)
	return p != nil && p.HasReadSince(since)
}

// findTime returns the first record of a partition from a time on.
func (b *Bridge) findTime(ctx context.Context, tp TopicPartition, t time.Time) (timesearch.Result, error) {
	return timesearch.In(b.cfg.Offsets, b.cfg.Replayer).Find(ctx, timesearch.Query{TP: tp, Time: t.UnixMilli()})
}
