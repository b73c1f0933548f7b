package delivery

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file has the Service's methods that package past carries out.

// Opening is the start of a subscription. It is found before any lock is taken.
type Opening struct {
	found  past.Opening
	merges bool // see keyMerge
	// isPending means that Kafka lacks the topic, so there are no starts. See pending.go.
	isPending        bool
	nextInvalidation uint64 // the number of the first invalidation that the starts do not reflect
}

// HasRows reports whether the subscription is a list that is known to start with rows.
func (o *Opening) HasRows() bool { return o.found.Rows > 0 }

// NoteArrival notes where a sub's `history` or `last` counts back from. Call it before the op waits for anything.
func (svc *Service) NoteArrival(op *protocol.Op) { svc.past.NoteArrival(op) }

// Locate finds where a subscription starts. That may take until ctx ends.
func (svc *Service) Locate(ctx context.Context, op *protocol.Op) (*Opening, *protocol.Error) {
	if mayBePending(op) && svc.isAwaited(op.Subject.Topic) {
		return svc.openPending(op), nil
	}
	nextInvalidation := svc.invalidations.next()
	found, oe := svc.past.Locate(ctx, op)
	if oe != nil && isNotCreated(oe.Cause) && mayBePending(op) {
		return svc.openPending(op), nil
	}
	if oe != nil {
		return nil, oe
	}
	return &Opening{found: *found, nextInvalidation: nextInvalidation, merges: needsMerge(op, found)}, nil
}

// Ready waits until the node can serve a topic's records.
func (svc *Service) Ready(ctx context.Context, topic string) (bridge.TopicView, *protocol.Error) {
	return svc.past.Ready(ctx, topic)
}

// Current returns a snapshot of a subject's state without subscribing. A nil filter selects all records.
func (svc *Service) Current(ctx context.Context, subject *protocol.Subject, match *filter.Filter) (*protocol.CurrentState, *protocol.Error) {
	return svc.past.Current(ctx, subject, match)
}

// Page is the paginated form of Current.
func (svc *Service) Page(ctx context.Context, subject *protocol.Subject, match *filter.Filter, which protocol.Page) (*protocol.CurrentState, *protocol.Error) {
	return svc.past.Page(ctx, subject, match, which)
}

// Past returns cached records of a subject: the first ones, those after a position, or the newest in reverse order.
func (svc *Service) Past(ctx context.Context, op *protocol.Op) (protocol.Past, *protocol.Error) {
	return svc.past.Cached(ctx, op)
}

// HistorySince returns the first records from op.StartTime on or after op.Resume, at most limit. It counts as one replay.
func (svc *Service) HistorySince(ctx context.Context, op *protocol.Op, view bridge.TopicView, limit int) (*protocol.TimedHistory, *protocol.Error) {
	return asReplay(ctx, svc, func() (*protocol.TimedHistory, *protocol.Error) {
		return svc.past.HistorySince(ctx, op, view, limit)
	})
}

// LastPage returns the newest op.Last records of a key, with op.Resumed those up to op.Resume. It counts as one replay.
func (svc *Service) LastPage(ctx context.Context, op *protocol.Op) (*protocol.LastPage, *protocol.Error) {
	return asReplay(ctx, svc, func() (*protocol.LastPage, *protocol.Error) { return svc.past.LastPage(ctx, op) })
}

func asReplay[T any](ctx context.Context, svc *Service, read func() (*T, *protocol.Error)) (*T, *protocol.Error) {
	who := rights.UserIn(ctx)
	if !svc.replayQuota.Take(who, 1, int64(svc.Limits.WaitingReplays)) {
		return nil, svc.tooManyReplays()
	}
	defer svc.replayQuota.Release(who, 1)
	svc.replaying.Add(1)
	defer svc.replaying.Add(-1)
	return read()
}
