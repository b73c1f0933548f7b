package past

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

// listOf returns the page's part of the current state of its keys. A key that has changed since the page was built is
// left out here, and arrives with the changes that follow the page.
func (page *firstPage) listOf(tp bridge.TopicPartition, current *bridge.State) *bridge.State {
	list := bridge.NewState(tp, bridge.TopicID{}, page.head, nil, func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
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
	list.Hidden, list.Ask = current.Hidden, current.Ask
	return list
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
	o := &Opening{PageEnd: p.PageEnd, Starts: make([]Start, len(p.partitions)), Ranks: p.ranks}
	if op.Resumed {
		o.Gap = GapState
	}
	if op.Within {
		// This cannot fail, because the node has just made this page token itself.
		o.Within, _ = protocol.KeysUpTo(op.Page.Order, p.Next)
	}
	keys := make([][][]byte, len(p.partitions))
	for _, r := range p.rows {
		keys[r.Part] = append(keys[r.Part], r.Key)
	}
	states, err := statesOfKeys(ctx, svc.Backend, op.Subject.Topic, p.partitions, keys)
	if err != nil {
		return nil, stateError(err)
	}
	o.Rows = len(p.rows)
	priority := priorityOf(o.Rows)
	for i, partition := range p.partitions {
		st := &o.Starts[i]
		*st = Start{Partition: partition, Log: svc.Cache.Log(op.Subject.Topic, partition), From: FromReplay}
		if keys[i] == nil {
			st.startAfter(p.parts[i].Head)
		} else {
			page := &firstPage{keys[i], p.parts[i].Head}
			result := page.listOf(bridge.TopicPartition{Topic: op.Subject.Topic, Partition: partition}, states[i])
			st.List = List{result: result, page: page, SnapshotHead: page.head, priority: priority, HasHidden: result.Hidden != bridge.Position{}}
		}
	}
	return o, nil
}

const (
	// minResumedChanges is how many changes a resume with `within` may always deliver, however small the page
	// size.
	minResumedChanges = 100
	// maxKeysByChange limits the keys per partition that are scanned to resume a list that is ordered by
	// change. Its pages may cover any key, and for a larger subject a new first page is cheaper than that scan.
	maxKeysByChange = 10_000
)

// A resumeLimit aborts a resume with `within` that would cost much more than sending the first page again. It
// is nil for other subscriptions. It is also nil for one with `continues`, whose client could otherwise never
// get past a page that exceeds the limit.
type resumeLimit struct {
	keys    int // the limit for bridge.StateQuery.Most
	changes int // the most changes in all partitions together
	cached  int // how many more entries of the record cache the subscription may read
}

func resumeLimitOf(op *protocol.Op) *resumeLimit {
	if !op.Within || op.Since != 0 || !op.Subject.IsPattern() {
		return nil
	}
	changes := max(2*op.Page.Limit, minResumedChanges)
	b := &resumeLimit{keys: MaxStateKeys, changes: changes, cached: changes}
	if op.Page.Order == bridge.ByChange {
		b.keys = maxKeysByChange
	}
	return b
}

// apply makes a partition start from an index query if the record cache has too many later entries. Only the
// index can tell in advance how many changes are in the client's range.
func (b *resumeLimit) apply(st *Start) {
	if b == nil || st.From == FromReplay {
		return
	}
	if entries := int(st.Log.Bounds().End - st.Index); entries <= b.cached {
		b.cached -= entries
	} else {
		st.From, st.Index = FromReplay, 0
	}
}

// maxKeys returns StateQuery.Most for the next partition, given how many records the earlier partitions had.
func (b *resumeLimit) maxKeys(records int) int {
	if b == nil {
		return MaxStateKeys - records
	}
	return b.keys
}

// isExceeded reports whether that many changed records are too many for a resume.
func (b *resumeLimit) isExceeded(records int) bool { return b != nil && records > b.changes }
