package delivery

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A subscription with a limit starts with the first page instead of the whole state. It then gets every change,
// or with `within` only the changes to the page's key range. The page's records are sent in position order, as
// for any state. So a client that resumes in the middle of the page gets the rest of it, along with every other
// key that changed after its position.

// A firstPage holds the keys of a page that are in one partition. It does not hold their records, because a
// slow client could keep those in memory for a long time.
type firstPage struct {
	keys [][]byte
	head bridge.Position // the position after which the changes follow
}

// openPage finds where a subscription with a limit starts. It resumes if it can, and otherwise builds the first
// page.
func (svc *Service) openPage(ctx context.Context, op *protocol.Op, view bridge.TopicView, partitions []int32, positions []resolved) (*Opening, *protocol.Error) {
	// A resume needs a position in every partition. Without one it would send all keys of that partition
	// instead of a page.
	if op.Resumed && !slices.ContainsFunc(positions, func(r resolved) bool { return r.at == bridge.Position{} }) {
		o, err := svc.stateAfter(ctx, op, view, partitions, positions)
		if err == nil {
			return o, nil
		}
		if !errors.Is(err, bridge.ErrStateForgotten) && !errors.Is(err, bridge.ErrTooManyKeys) {
			return nil, stateError(err)
		}
	}
	p, oe := svc.buildPage(ctx, &op.Subject, op.Filter, op.Page, view)
	if oe != nil {
		return nil, oe
	}
	o := &Opening{pageEnd: p.PageEnd, starts: make([]start, len(p.partitions)), ranks: p.ranks}
	if op.Resumed {
		o.gap = gapState
	}
	if op.Within {
		// This cannot fail, because the node has just made this page token itself.
		o.within, _ = protocol.KeysUpTo(op.Page.Order, p.Next)
	}
	keys := make([][][]byte, len(p.partitions))
	for _, r := range p.rows {
		keys[r.Part] = append(keys[r.Part], r.Key)
	}
	priority := listPriority(len(p.rows))
	for i, partition := range p.partitions {
		st := &o.starts[i]
		*st = start{partition: partition, log: svc.Cache.Log(op.Subject.Topic, partition), from: fromReplay}
		if keys[i] == nil {
			st.startAfter(p.parts[i].Head)
		} else {
			st.page, st.snapshotHead, st.priority = &firstPage{keys[i], p.parts[i].Head}, p.parts[i].Head, priority
		}
	}
	return o, nil
}

// nextList returns what the replay must send next: the rest of the first page, or else the result of the query
// q.
func (r *replay) nextList(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	page := r.page
	if page == nil || !page.head.After(r.at) {
		r.page = nil
		return r.s.svc.Backend.State(ctx, q)
	}
	current, err := r.s.svc.Backend.(Pager).StateOfKeys(ctx, r.tp, page.keys)
	if err != nil {
		return nil, err
	}
	// A key that has changed since the page was built is left out here, and arrives with the changes that
	// follow the page.
	list := bridge.NewState(r.tp, bridge.TopicID{}, page.head, nil, func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
		return current.Read(ctx, before, func(batch bridge.Replayed) error {
			if !batch.At.After(page.head) {
				return emit(batch)
			}
			records := slices.DeleteFunc(batch.Records, func(rec bridge.ReplayedRecord) bool { return rec.Pos.After(page.head) })
			if err := emit(bridge.Replayed{Records: records, At: page.head}); err != nil {
				return err
			}
			return bridge.ErrStop
		})
	})
	list.Hidden = current.Hidden
	return list, nil
}
