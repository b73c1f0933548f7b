package past

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// This file lets a search wait until the index of keys covers its records. It holds no permit and no admission
// meanwhile, because searches that the index can answer would wait too, or be refused.

const (
	// backfillWait is how long a search waits for the index to cover its records.
	backfillWait = 3 * time.Second
	// The pause between two questions to the index doubles from minBackfillPause to maxBackfillPause.
	minBackfillPause, maxBackfillPause = 10 * time.Millisecond, backfillWait / 10
)

// loadStored gives tails their next records from before the cache. Those that need a backfill try again until the
// search stops waiting, and then stay stopped.
func (s *keySearch) loadStored(ctx context.Context, tails []*keyTail) error {
	atOnce := min(searchPartitions, 1+maxSearchReaders/int(s.svc.searches.Add(1)))
	defer s.svc.searches.Add(-1)
	for pause := minBackfillPause; ; pause = min(2*pause, maxBackfillPause) {
		if err := s.request.Admit(len(tails), func(i int) string { return s.svc.Backend.Leader(tails[i].tp()) }); err != nil {
			return err
		}
		err := waitctx.ForEach(ctx, len(tails), atOnce, func(ctx context.Context, i int) error { return tails[i].loadStored(ctx) })
		s.request.Leave()
		if err != nil {
			return err
		}
		tails = slices.DeleteFunc(tails, func(t *keyTail) bool { return t.limited != port.LastBackfilling })
		if len(tails) == 0 {
			return nil
		}
		if !s.pauseWithoutPermit(ctx, pause) {
			return ctx.Err()
		}
		for _, t := range tails {
			t.isStopped, t.limited = false, ""
		}
	}
}

// pauseWithoutPermit reports whether the search has paused and got its permit back. If not, its wait is over.
func (s *keySearch) pauseWithoutPermit(ctx context.Context, pause time.Duration) bool {
	deadline := s.asked.Add(backfillWait)
	left := time.Until(deadline)
	if left <= 0 {
		return false
	}
	// Permits limit the memory of large searches. Without one, the records count towards the node's memory for clients.
	if held := s.heldBytes(); held > 0 {
		if s.svc.Limits.Reserve(noWait, held) != nil {
			return false
		}
		defer s.svc.Limits.Held.Add(-held)
	}
	wasLarge := s.endLarge != nil
	s.releasePermit()
	if mono.Sleep(ctx, min(pause, left)) != nil {
		return false
	}
	ctx, cancel := context.WithDeadline(ctx, deadline) // A free permit is granted also after the deadline.
	defer cancel()
	return !wasLarge || s.acquireLargePermit(ctx) == nil
}

// heldBytes returns about how much memory the records take that the search has found.
func (s *keySearch) heldBytes() int64 {
	n := s.takenBytes
	for _, t := range s.tails {
		for _, r := range t.records {
			n += len(r.frame) + recordBytes
		}
	}
	return int64(n)
}
