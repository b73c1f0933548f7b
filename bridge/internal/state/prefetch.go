package state

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// maxPrefetchedRows is the most rows that the lists of a prefetch may have together. Longer lists request their own
// rows, because prefetched ones stay in memory until they are read, and a client may be slow.
const maxPrefetchedRows = 4 * maxBatchRows

// A prefetch reads the rows of several partitions' lists in one request. A call to the voter or a wait for the disk
// costs far more than a few extra rows.
type prefetch struct {
	// mutex is a semaphore, so that a context can cancel the wait. Once the lists are being read, it guards lists.
	mutex chan struct{}
	lists []*stateList // lists has the lists whose rows have not been requested yet.
	rows  int          // rows is the total number of rows in all lists.
}

func (p *prefetch) add(s *stateList) {
	s.prefetch = p
	p.rows += s.Len()
	if p.rows > maxPrefetchedRows {
		p.lists = nil
	} else if s.Len() > 0 {
		p.lists = append(p.lists, s)
	}
}

// PrefetchWith implements port.StateList, for pages, whose lists come from separate queries.
func (s *stateList) PrefetchWith(first port.StateList) {
	with, ok := first.(*stateList)
	if !ok || with.generation != s.generation || s.Len() == 0 {
		return
	}
	if with.prefetch == nil {
		(&prefetch{mutex: make(chan struct{}, 1)}).add(with)
	}
	with.prefetch.add(s)
}

// take removes a list and as many of the following ones as fit into one batch. It returns nil if the list's rows have
// been requested already.
func (p *prefetch) take(s *stateList) []*stateList {
	from := slices.Index(p.lists, s)
	if from < 0 {
		return nil
	}
	to := from + 1
	for rows := s.Len(); to < len(p.lists) && rows+p.lists[to].Len() <= maxBatchRows; to++ {
		rows += p.lists[to].Len()
	}
	taken := slices.Clone(p.lists[from:to])
	p.lists = slices.Delete(p.lists, from, to)
	return taken
}

// prefetchRows requests the list's first rows, with those of other lists of its prefetch. If another list is doing that
// already, it waits for the result.
func (s *stateList) prefetchRows(ctx context.Context) {
	if s.prefetch == nil {
		(&prefetch{mutex: make(chan struct{}, 1)}).add(s)
	}
	permit := limiter.Permit{Of: s.prefetch.mutex}
	if permit.Acquire(ctx) != nil {
		return
	}
	defer permit.Release()
	lists := s.prefetch.take(s)
	if len(lists) == 0 {
		return
	}
	wants := make([]port.RowsWanted, len(lists))
	for i, l := range lists {
		wants[i] = l.rowRequest(l.nextOffsets(l.entries()))
	}
	all, _ := s.requestRows(ctx, wants) // After an error each list requests its own rows.
	for i := range min(len(all), len(lists)) {
		lists[i].prefetched.Store(&all[i])
	}
}

// requestRows must be called after prefetchRows. A short list announces its wait for the voter, which releases the
// reader's CPU permit. A long one keeps its permit, or else a crowd of them would take all connections to the voter.
func (s *stateList) requestRows(ctx context.Context, wants []port.RowsWanted) ([]port.RowsFound, error) {
	if s.generation.voter() != nil && s.prefetch.rows <= maxPrefetchedRows {
		waitctx.Announce(ctx)
	}
	return s.generation.storedRows(ctx, wants)
}
