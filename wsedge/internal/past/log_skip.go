package past

import (
	"context"
	"sort"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file lets the reader of a key or prefix skip what the index of keys rules out. The reader moves on as after an
// empty batch.

// needsCandidates reports whether the reader has passed all that the index has told it.
func (r *LogReader) needsCandidates() bool {
	return r.subject.Kind != protocol.TopicPattern && !r.ahead.AtEnd.After(r.at)
}

// isSparse reports whether the reader fetches only its candidates.
func (r *LogReader) isSparse() bool { return r.ahead.Coverage == port.Sparse && !r.needsCandidates() }

// lookAhead asks the index and skips, until the reader needs a batch. It may wait, so a pass must not call it.
func (r *LogReader) lookAhead(ctx context.Context) error {
	for ctx.Err() == nil {
		if r.needsCandidates() {
			r.cpu.Release()
			r.ahead = r.reads.svc.Backend.Candidates(ctx, r.tp, r.subject.Key, r.subject.Kind == protocol.PrefixPattern, r.at, r.offset)
		}
		if !r.isSparse() { // If the answer does not get the reader any further, it asks again after a batch.
			return nil
		}
		r.ahead.List = candidatesAfter(r.ahead.List, r.at)
		if err := r.choose(ctx); err != nil || !r.isSparse() {
			return err
		}
		if HeadEpoch(r.log) != r.epoch {
			return errNewEpoch
		}
		if err := r.skip(); err != nil || !r.needsCandidates() {
			return err
		}
	}
	return ctx.Err()
}

func candidatesAfter(list []port.Candidate, at bridge.Position) []port.Candidate {
	return list[sort.Search(len(list), func(i int) bool { return list[i].After.After(at) }):]
}

// choose lets the reader scan if that is cheaper. It precedes a skip, because a crowd shares most at a common position.
func (r *LogReader) choose(ctx context.Context) error {
	if len(r.ahead.List) == 0 {
		return nil
	}
	r.reads.mu.Lock()
	defer r.reads.mu.Unlock()
	// Anybody's first fetch shows how large the batches are. If each reader of a crowd waited for its own, they would
	// choose one after the other, and none would know of the others' demand.
	if q := r.subjectReads().queue; !r.hasFetched && !q.sizes.isKnown() {
		sized := q.sized
		r.reads.mu.Unlock()
		err := r.awaitOwn(ctx, sized)
		r.reads.mu.Lock()
		if err != nil {
			return err
		}
	}
	r.hasFetched = !r.prefersScan()
	if !r.hasFetched {
		r.ahead.Coverage, r.ahead.List, r.fetch = port.Dense, nil, nil
	}
	return nil
}

// skip moves the reader to its next candidate, or to the end of what the index has told it.
func (r *LogReader) skip() error {
	next := port.Candidate{Offset: r.ahead.End, Before: r.ahead.AtEnd}
	if len(r.ahead.List) > 0 {
		next = r.ahead.List[0]
	}
	if !next.Before.After(r.at) {
		return nil
	}
	reached, err := r.emit(bridge.Replayed{At: next.Before})
	switch {
	case err == nil || !next.Before.After(reached):
		r.at, r.offset = next.Before, next.Offset
	case reached.After(r.at): // The reader has paused among the tombstones that lie before the candidate.
		r.at = reached
	}
	return err
}
