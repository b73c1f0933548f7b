package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file applies Config.MaxSince to each record from before the ledger's start. A lowest offset is not enough, because
// records of any age may follow one whose timestamp is wrong.

const (
	// unreadGrace is how much further than MaxSince a resume may reach. A reader that has started at that bound needs
	// time to move on.
	unreadGrace = time.Minute
	// unreadStep rounds that time, so that concurrent resumes share a lookup.
	unreadStep = time.Second
	// minTimestamp is in April 1970. A lower timestamp is missing or in seconds, so its record may be recent.
	minTimestamp = 10_000_000_000
)

// An unreadBound has the timestamps that an unread record may have, in unix milliseconds. It reaches as far into the
// future as into the past. That tolerates a clock that is ahead, but not a timestamp in the wrong unit.
type unreadBound struct{ oldest, newest int64 }

func (b *Replica) unreadBound() unreadBound {
	now, reach := time.Now(), b.cfg.MaxSince+unreadGrace
	return unreadBound{oldest: max(0, now.Add(-reach).Truncate(unreadStep).UnixMilli()), newest: now.Add(reach).UnixMilli()}
}

func (u unreadBound) excludes(r port.ReplayedRecord) bool {
	return ledger.IsUnread(r.Pos) && (r.Timestamp < u.oldest || r.Timestamp > u.newest)
}

// emitWithin emits a run without the records that the bound excludes. If the reader may have asked for one of them, a
// gap precedes the next record, so that a client cannot resume between that record and the gap.
func (b *Replica) emitWithin(ctx context.Context, p *Partition, bound unreadBound, run port.Replayed, emit func(port.Replayed) error) error {
	if !slices.ContainsFunc(run.Records, bound.excludes) {
		return emit(run)
	}
	isMissed, err := b.missedWithin(ctx, p, bound)
	if err != nil {
		return Unavailable(fmt.Errorf("look up how far back %v may be read: %w", p.TP, err))
	}
	for {
		missed := endOfFirstGap(run.Records, bound, isMissed)
		if missed < 0 {
			run.Records = slices.DeleteFunc(run.Records, bound.excludes)
			return emit(run)
		}
		gap := port.Replayed{At: run.Records[missed].Pos, Gap: port.ReasonEvicted}
		before := slices.DeleteFunc(run.Records[:missed], bound.excludes)
		if len(before) > 0 {
			err = emit(port.Replayed{Records: before, At: before[len(before)-1].Pos})
		}
		if err == nil {
			err = emit(gap)
		}
		if err != nil || gap.At == run.At {
			return err
		}
		run.Records = run.Records[missed+1:]
	}
}

// endOfFirstGap returns the index of the last missed record that shares a gap with the first one, or -1 without any.
func endOfFirstGap(records []port.ReplayedRecord, bound unreadBound, isMissed func(port.ReplayedRecord) bool) int {
	end := -1
	for i, r := range records {
		if isMissed(r) {
			end = i
		} else if end >= 0 && !bound.excludes(r) {
			break
		}
	}
	return end
}

// missedWithin returns a test for the excluded records that a reader may have asked for. Their age is unknown, or the
// bound has overtaken the reader. The other excluded records are out of order, and older than a reader may ask for.
func (b *Replica) missedWithin(ctx context.Context, p *Partition, bound unreadBound) (func(port.ReplayedRecord) bool, error) {
	ctx, cancel := context.WithTimeout(ctx, ResolveTimeout)
	defer cancel()
	_, firstAllowed, err := b.sharedLookUp(ctx, p.Source(), bound.oldest)
	if err != nil {
		return nil, err
	}
	return func(r port.ReplayedRecord) bool {
		hasUnknownAge := r.Timestamp < minTimestamp || r.Timestamp > bound.newest
		return bound.excludes(r) && (hasUnknownAge || r.Offset < p.Scale.Edge(firstAllowed.Offset))
	}, nil
}
