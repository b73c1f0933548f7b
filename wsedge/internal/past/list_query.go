package past

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A listQuery queries the partitions of a list one after the other. They share one walk through the keys, whose result
// takes several bytes for each key. A crowd's long lists all wait at once, so none may wait with that result: only a
// few go through their partitions at a time, and each frees the result before it queues to be read. That costs another
// walk, which is little beside reading so many records.
type listQuery struct {
	svc        *Service
	partitions int
	first      *bridge.State // It is nil until a partition has been queried.
	records    int           // This counts the records of the partitions so far.
	endWalk    func()        // It releases the permit of Service.walks, and is nil without one.
}

// next queries a partition. The caller must call end after the last one, or after an error.
func (l *listQuery) next(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	q.With = l.first
	state, err := l.query(ctx, q)
	if err != nil {
		return nil, err
	}
	if l.first == nil {
		l.first = state
	}
	l.records += state.Len()
	return state, nil
}

func (l *listQuery) query(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	svc, who := l.svc, rights.UserIn(ctx)
	if l.endWalk == nil && l.partitions > 1 {
		short := q
		short.Most = min(q.Most, maxShortList-l.records)
		state, err := svc.Backend.State(ctx, short)
		if short.Most == q.Most || !errors.Is(err, bridge.ErrTooManyKeys) {
			return state, err
		}
		l.endWalk, err = svc.walks.Acquire(ctx, who, l.shrink)
		if err != nil {
			return nil, err
		}
	}
	if l.records > maxShortList { // Once the list has turned out to be long, the query itself is long work.
		waitctx.Announce(ctx) // The op must give up its own permit, even if another one is free.
		// The op has a timeout, so it gets a head start on the lists that are being sent.
		cpu := svc.permit(who, listPriority{began: mono.Now() - int64(time.Second)})
		if err := cpu.Acquire(ctx); err != nil {
			return nil, err
		}
		defer cpu.Release()
		ctx = cpu.UntilWait(ctx)
	}
	return svc.Backend.State(ctx, q)
}

func (l *listQuery) shrink() {
	if l.first != nil {
		l.first.List.Shrink()
	}
}

// end frees the walk of a long list, and lets the next one go on.
func (l *listQuery) end() {
	if l.records > maxShortList {
		l.shrink()
	}
	if l.endWalk != nil {
		l.endWalk()
	}
}
