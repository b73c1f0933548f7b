package repeats

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

var (
	errRetention  = uncertain("Kafka has deleted the records of that time")
	errCompaction = uncertain("compaction may have removed its record")
	errUnreadable = uncertain("records of that time cannot be read")
	errTooMuch    = uncertain("Kafka has too many records of that time to search them")
	errForbidden  = uncertain("Kafka does not allow the cluster to read the topic")
)

// A need is what a search wants of a piece.
type need struct {
	span      // the piece has its first offset
	keys bool // the piece has its keys
	one  bool // a single batch is enough
}

func (n need) isMetBy(p *piece) bool {
	return p != nil && p.from <= n.from && (!n.keys || p.keys != nil)
}

// read returns a piece of the partition that is being searched: from its digest, or else from Kafka.
func (s *search) read(ctx context.Context, n need) (*piece, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	p := s.digests.from(s.digest, n.from)
	if !n.isMetBy(p) {
		var err error
		p, err = s.await(ctx, n)
		if err != nil {
			return nil, err
		}
	}
	if p.unreadable {
		return nil, errUnreadable
	}
	return p, nil
}

// await waits for the turn to fetch, and fetches a piece unless another search has done so meanwhile.
func (s *search) await(ctx context.Context, n need) (*piece, error) {
	if err := s.pay(0); err != nil {
		return nil, err
	}
	end, err := s.take(ctx, s.digest.fetching)
	if err != nil {
		return nil, err
	}
	defer end()
	after := s.digests.from(s.digest, n.from)
	if n.isMetBy(after) {
		return after, nil
	}
	endScan, err := s.take(ctx, s.scans)
	if err != nil {
		return nil, err
	}
	defer endScan()
	p, err := s.fetch(s.rangeOf(n, after), n.keys || s.digests.isCompacted(s.digest))
	if err != nil {
		return nil, err
	}
	s.digests.add(s.digest, p)
	s.budgets.charge(s.tried.By, p.cost)
	s.moved = true
	return p, nil
}

// take waits for a turn.
func (s *search) take(ctx context.Context, turns *fairsem.Turns[string]) (end func(), err error) {
	return turns.Take(ctx, s.tried.By, func() { s.moved = true })
}

// ownTime returns the context of a call to Kafka for which the search has got its turn. The time in the
// queue does not count against it: in a crowd every turn would come just before the request's time is
// over, and no call would ever be completed.
func (s *search) ownTime() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.request, fetchTime)
}

// rangeOf returns what to ask Kafka for. after is the digest's piece at or after the need's first offset.
func (s *search) rangeOf(n need, after *piece) port.ReplayRange {
	// Kafka sends what follows the need too, and the next search may want that. But records that the
	// ledger has not read are left out, because it would not notice if Kafka lost them.
	r := port.ReplayRange{TP: s.in, From: n.from, To: -1, One: n.one, Impatient: true}
	if s.partition != nil {
		s.partition.View(func(l *ledger.Ledger) { r.To = max(n.next, l.Next()) })
	}
	if after != nil && after.from > n.from {
		r.Bytes = s.digests.bytesOf(s.digest, after.from-n.from)
	}
	return r
}

// fetch makes a piece of Kafka's first answer for a range.
func (s *search) fetch(r port.ReplayRange, withKeys bool) (p *piece, _ error) {
	ctx, cancel := s.ownTime()
	defer cancel()
	err := s.cfg.Replayer.Replay(ctx, r, func(f port.Fetched) (err error) {
		p = newPiece(r.TP.Topic, f)
		if len(p.holes) > 0 && !p.unreadable { // transactions leave holes too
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

// cleanup asks how Kafka cleans up a topic. If Kafka does not say, it assumes the worst.
func (s *search) cleanup(ctx context.Context, topic string) (port.Cleanup, error) {
	if kafka, ok := s.cfg.Policies.(port.TopicCleanups); ok {
		all, err := kafka.Cleanups(ctx, []string{topic})
		if c, told := all[topic]; told || err != nil {
			return c, err
		}
	}
	return port.Cleanup{Compacted: true}, nil
}

// checkLog replaces the digest of a partition without a ledger, if Kafka has lost records of it.
func (s *search) checkLog(ctx context.Context) error {
	last := s.digests.last(s.digest)
	if last == nil || last.leader == port.NoLeaderEpoch {
		return nil
	}
	leader, end, err := s.cfg.Offsets.EpochEnd(ctx, s.in, last.leader)
	if err == nil && (leader != last.leader || end < last.next) {
		s.digests.drop(s.in, s.digest)
		s.digest = s.digests.get(s.in, s.digest.log)
	}
	return err
}

// pay counts bytes for the search's user. After an error no more may be asked of Kafka.
func (s *search) pay(bytes int) error {
	if wait := s.budgets.charge(s.tried.By, bytes); wait > 0 {
		return &port.SearchingError{RetryAfter: wait + time.Second}
	}
	return nil
}

// spend counts a piece for the search, whoever has fetched it. So the answer does not depend on others.
func (s *search) spend(p *piece) error {
	s.spent += p.cost
	if s.spent > maxSearchBytes {
		return errTooMuch
	}
	return nil
}
