package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file searches the index of keys backwards. It reaches the records that a resume reaches.

var errBadOffsets = errors.New("the voter has answered with offsets outside the range")

// Earlier returns the last n candidates of a key at or before a position. It returns fewer at the start of an epoch or
// of the index's coverage, but From precedes the position unless the search stops. An error is a
// *port.UnavailableError.
func (b *Replica) Earlier(ctx context.Context, tp port.TopicPartition, key []byte, at port.Position, n int) (port.Earlier, error) {
	p := b.StartedPartition(tp)
	if p == nil {
		return port.Earlier{From: at, Stops: true}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ResolveTimeout)
	defer cancel()
	s := backwardStep{b: b, p: p, Earlier: port.Earlier{From: at}}
	if err := s.run(ctx, key, n); err != nil {
		return port.Earlier{}, Unavailable(fmt.Errorf("search %v for a key's earlier records: %w", tp, err))
	}
	return s.Earlier, nil
}

// A backwardStep is one call of Earlier. Its offsets are those of the partition's ledger.
type backwardStep struct {
	port.Earlier
	b *Replica
	p *Partition

	reset     port.Epoch
	first     port.Offset // The ledger has read the records from here on.
	hasUnread bool
	isHole    bool      // No epoch has the offsets before End.
	span      epochSpan // This is the epoch or the hole before End.
}

func (s *backwardStep) run(ctx context.Context, key []byte, n int) error {
	s.p.View(s.locate)
	if s.Stops {
		return nil
	}
	lowest, limited, err := s.lowest(ctx)
	if err != nil {
		return err
	}
	scale := s.p.Scale
	q := port.OffsetQuery{TP: s.p.TP, Identity: s.p.identity(s.span.epochID), Key: key, Newest: n}
	q.From, q.To = max(s.span.From, scale.Kafka(lowest)), scale.Kafka(s.End-1)+1 // A position may be among a record's keys.
	found := port.KeyOffsets{Coverage: port.Sparse, From: q.From}
	switch {
	case s.End <= lowest:
		s.Stops, s.Limited = true, limited
		return nil
	case s.isHole:
		s.Gap = port.ReasonUnreadable
	default:
		found, err = s.ask(ctx, q)
		if err != nil {
			return err
		}
	}
	if found.Coverage != port.Sparse {
		s.Stops, s.Limited = true, port.LastNoIndex
		if found.IsBackfilling {
			s.Limited = port.LastBackfilling
		}
		return nil
	}
	if scale.Edge(found.From) <= lowest {
		s.Stops, s.Limited = true, limited
	}
	s.p.View(func(l *ledger.Ledger) {
		if !l.Started() || l.LastReset() != s.reset {
			err = ErrLogChanged
			return
		}
		s.Coverage, s.List = port.Sparse, s.p.candidatesAt(l, found.Offsets)
		s.From, s.AtEnd = l.BeforeAny(scale.Edge(found.From)), l.BeforeAny(s.End)
	})
	return err
}

// locate turns the position into an offset, unless it no longer says which records precede it.
func (s *backwardStep) locate(l *ledger.Ledger) {
	if !l.Started() {
		s.Stops = true
		return
	}
	end, isUnread := l.UnreadOffset(s.From)
	if !isUnread || s.b.cfg.MaxSince == 0 {
		_, onward, isKnown := l.Resolve(s.From)
		end, s.Limited = onward.Next, inexact(onward, isKnown)
	}
	for _, e := range l.Epochs() {
		if e.Epoch == s.From.Epoch { // Resolve has moved past a hole that follows the position.
			end = min(end, e.First+port.Offset(s.From.Seqno))
		}
	}
	s.Stops = s.Limited != "" || end == 0
	if s.Stops {
		return
	}
	oldest, _ := l.Epochs().Resolve(port.Position{})
	s.End, s.reset, s.first, s.hasUnread = end, l.LastReset(), oldest.Next, l.HasUnread()
	s.span, _ = s.p.spanAt(l, s.p.Scale.Kafka(end-1))
	epoch := l.Epochs().At(end - 1)
	s.isHole = epoch != nil && epoch.End < end
	if s.isHole {
		s.span.From = s.p.Scale.Kafka(epoch.End)
	}
}

// lowest returns the offset down to which this step may search, and why no later step may go further, if Kafka has
// earlier records.
func (s *backwardStep) lowest(ctx context.Context) (lowest port.Offset, limited string, err error) {
	earliest, err := s.b.cfg.Offsets.Earliest(ctx, s.p.From)
	earliest = s.p.Scale.Edge(earliest)
	bound := s.b.cfg.MaxSince
	switch {
	case err != nil || earliest >= s.first:
		return earliest, "", err
	case !s.hasUnread || bound == 0:
		s.NeedsMaxSince = s.hasUnread
		return s.first, port.SinceStart, nil
	case s.End > s.first: // The step ends with its epoch, so it needs no lookup of the bound.
		return earliest, "", nil
	}
	// The bound lacks unreadGrace, which the replay of these records needs.
	_, allowed, err := s.b.sharedLookUp(ctx, s.p.Source(), max(0, time.Now().Add(-bound).Truncate(unreadStep).UnixMilli()))
	lowest = min(s.p.Scale.Edge(allowed.start), s.first)
	if lowest <= earliest {
		return earliest, "", err
	}
	return lowest, cmp.Or(allowed.limited, port.SinceLimit), err
}

func (s *backwardStep) ask(ctx context.Context, q port.OffsetQuery) (port.KeyOffsets, error) {
	if s.b.cfg.NoKeyIndex {
		return port.KeyOffsets{}, nil
	}
	found, err := s.b.keyOffsets(ctx, q)
	if errors.Is(err, errors.ErrUnsupported) {
		return port.KeyOffsets{}, nil
	}
	isWithin := q.From <= found.From && found.From < q.To && areSortedIn(found.Offsets, found.From, q.To)
	if err == nil && found.Coverage == port.Sparse && !isWithin {
		err = errBadOffsets
	}
	return found, err
}
