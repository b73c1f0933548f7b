package dedup

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

var (
	errRetention  = uncertain("Kafka has deleted the records of that time")
	errCompaction = uncertain("compaction may have removed its record")
	errUnreadable = uncertain("records of that time cannot be read")
	errScanLimit  = uncertain("Kafka has too many records of that time to search them")
	errForbidden  = uncertain("Kafka does not allow the cluster to read the topic")
)

// A readRequest describes the summary that a search needs next.
type readRequest struct {
	span          // the summary must cover the first offset of this span
	withKeys bool // the summary must include the key hashes
	oneBatch bool // a single record batch is enough
}

func (n readRequest) isSatisfiedBy(p *summary) bool {
	return p != nil && p.from <= n.from && (!n.withKeys || p.keys != nil)
}

// read returns a summary of the partition that is being searched, from the cache or else from Kafka.
func (s *search) read(ctx context.Context, n readRequest) (*summary, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	p := s.cache.from(s.cached, n.from)
	if !n.isSatisfiedBy(p) {
		var err error
		p, err = s.readThrough(ctx, n)
		if err != nil {
			return nil, err
		}
	}
	if p.unreadable {
		return nil, errUnreadable
	}
	return p, nil
}

// readThrough handles a cache miss. It waits for the partition's fetch permit and then fetches from Kafka,
// unless another search has cached the offsets in the meantime.
func (s *search) readThrough(ctx context.Context, n readRequest) (*summary, error) {
	if err := s.chargeUser(0); err != nil {
		return nil, err
	}
	end, err := s.acquire(ctx, s.cached.fetching)
	if err != nil {
		return nil, err
	}
	defer end()
	after := s.cache.from(s.cached, n.from)
	if n.isSatisfiedBy(after) {
		return after, nil
	}
	endFetch, err := s.acquire(ctx, s.fetches)
	if err != nil {
		return nil, err
	}
	defer endFetch()
	p, err := s.fetch(s.fetchRange(n, after), n.withKeys || s.cache.isCompacted(s.cached))
	if err != nil {
		return nil, err
	}
	s.cache.add(s.cached, p)
	s.quotas.charge(s.tried.By, p.cost)
	s.progressed = true
	return p, nil
}

// acquire waits for a permit. Waiting behind other searches counts as progress, so a timeout here pauses the
// search instead of failing it.
func (s *search) acquire(ctx context.Context, sem *limiter.FairSemaphore[string]) (end func(), err error) {
	return sem.Acquire(ctx, s.tried.By, func() { s.progressed = true })
}

// fetchContext returns the context for a call to Kafka, with a fresh timeout that excludes the wait for the
// permit. Otherwise, under load, every search would get its permit just before its deadline, and no call would
// ever complete.
func (s *search) fetchContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.request, fetchTimeout)
}

// fetchRange returns the range to fetch from Kafka. after is the next cached summary, or nil; the fetch is
// sized to end about where that begins.
func (s *search) fetchRange(n readRequest, after *summary) port.ReplayRange {
	// Kafka also sends the records after the requested span, and they are kept for later searches. Records that
	// the ledger has not consumed yet are left out, because the ledger would not notice if Kafka truncated
	// them, and the cache would become outdated.
	r := port.ReplayRange{TP: s.current, From: n.from, To: -1, One: n.oneBatch, Impatient: true}
	if s.partition != nil {
		s.partition.View(func(l *ledger.Ledger) { r.To = max(n.next, l.Next()) })
	}
	if after != nil && after.from > n.from {
		r.Bytes = s.cache.estimateBytes(s.cached, after.from-n.from)
	}
	return r
}

// fetch summarizes Kafka's first fetch response for the range.
func (s *search) fetch(r port.ReplayRange, withKeys bool) (p *summary, _ error) {
	ctx, cancel := s.fetchContext()
	defer cancel()
	err := s.cfg.Replayer.Replay(ctx, r, func(f port.Fetched) (err error) {
		p = newSummary(r.TP.Topic, f)
		// Transaction markers leave holes too, so only the cleanup policy tells whether compaction is possible.
		if len(p.holes) > 0 && !p.unreadable {
			p.cleanup, err = s.cleanup(ctx, r.TP.Topic)
			if err != nil {
				return err
			}
		}
		if withKeys || p.cleanup.Compacted {
			p.keys = keysOf(f.Records)
		}
		return port.ErrStop
	})
	var out *port.OffsetOutOfRangeError
	switch {
	case errors.As(err, &out) && out.At < out.LogStart:
		return nil, errRetention
	case errors.Is(err, port.ErrMayNotRead):
		return nil, errForbidden
	case err == nil && (p == nil || p.from != r.From || p.next <= p.from):
		return nil, errors.New("the answer of Kafka lacks the offset that was asked for")
	}
	return p, err
}

// cleanup returns the topic's cleanup policy. If Kafka does not report one, it assumes the worst case:
// compaction that keeps no tombstones.
func (s *search) cleanup(ctx context.Context, topic string) (port.Cleanup, error) {
	if s.cfg.Policies != nil {
		all, err := s.cfg.Policies.Cleanups(ctx, []string{topic})
		if c, told := all[topic]; told || err != nil {
			return c, err
		}
	}
	return port.Cleanup{Compacted: true}, nil
}

// checkLog discards the cache of a partition that has no ledger if Kafka has truncated the cached offsets. It
// detects that by the leader epoch, as a Kafka consumer does.
func (s *search) checkLog(ctx context.Context) error {
	last := s.cache.last(s.cached)
	if last == nil || last.leader == port.NoLeaderEpoch {
		return nil
	}
	leader, end, err := s.cfg.Offsets.EpochEnd(ctx, s.current, last.leader)
	if err == nil && (leader != last.leader || end < last.next) {
		s.cache.drop(s.current, s.cached)
		s.cached = s.cache.get(s.current, s.cached.log)
	}
	return err
}

// chargeUser charges bytes to the user's rate limit. If it returns an error, the search must not call Kafka
// again in this request.
func (s *search) chargeUser(bytes int) error {
	if wait := s.quotas.charge(s.tried.By, bytes); wait > 0 {
		return &port.SearchingError{RetryAfter: wait + time.Second}
	}
	return nil
}

// chargeSearch counts a summary towards maxSearchBytes even if it came from the cache, so that the outcome does
// not depend on what other searches have fetched.
func (s *search) chargeSearch(p *summary) error {
	s.scannedBytes += p.cost
	if s.scannedBytes > maxSearchBytes {
		return errScanLimit
	}
	return nil
}
