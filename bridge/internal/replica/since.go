package replica

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file turns a time into a position. Times are in unix milliseconds.

// A ledgerSpan is the range of Kafka's offsets that the ledger has read.
type ledgerSpan struct {
	reset       port.Epoch // Offsets keep their meaning for as long as this stays the same.
	first, next port.Offset
	unreadTo    port.Offset // The records before it have positions although the ledger has not read them.
}

// A timeAnswer is what Kafka has said about a time.
type timeAnswer struct {
	timesearch.Result
	earliest port.Offset
	start    port.Offset // A reader begins here.
	limited  string
	complete int64 // It is set together with limited.
}

// ResolveTime returns where a reader begins who wants the records from a time on. The caller has limited the time
// to Config.MaxSince.
func (b *Replica) ResolveTime(ctx context.Context, p *Partition, since int64) (port.TimeStart, error) {
	span, answer, err := b.sharedLookUp(ctx, p.Source(), since)
	if err != nil {
		return port.TimeStart{}, err
	}
	start := port.TimeStart{Complete: since}
	if answer.complete > since {
		start.Complete, start.Limited = answer.complete, answer.limited
		start.NeedsMaxSince = b.cfg.MaxSince == 0 && answer.Offset < span.unreadTo
	}
	offset := p.Scale.Edge(answer.start)
	hasChanged := false
	// Kafka may be ahead of this node, and an offset has no position before the ledger has reached it.
	err = p.Wait(ctx, func(l *ledger.Ledger) bool {
		hasChanged = !l.Started() || l.LastReset() != span.reset
		if hasChanged {
			return true
		}
		start.After, start.Head = l.BeforeAny(offset), l.Head()
		return l.Next() >= offset
	})
	if hasChanged {
		err = ErrLogChanged
	}
	if err != nil {
		return port.TimeStart{}, err
	}
	start.IsUnread = ledger.IsUnread(start.After)
	if start.IsUnread {
		start.Replay = port.Resolution{Verdict: port.FromKafka, Offset: offset, At: start.After}
	} else {
		start.Replay = p.ResolveFrom(start.After, p.Scale.Edge(answer.earliest))
	}
	return start, nil
}

// ResolveUnread returns the resolution for a position among the records from before the ledger's start. Clients can
// make up such a position, so it reaches no further back than Config.MaxSince. ok is false if it is no such position,
// or if the operator has not allowed any.
func (b *Replica) ResolveUnread(ctx context.Context, p *Partition, at port.Position) (r port.Resolution, ok bool, err error) {
	if b.cfg.MaxSince == 0 || !ledger.IsUnread(at) {
		return r, false, nil
	}
	span, answer, err := b.sharedLookUp(ctx, p.Source(), b.unreadBound().oldest)
	if err != nil {
		return r, false, err
	}
	p.View(func(l *ledger.Ledger) {
		if !l.Started() || l.LastReset() != span.reset {
			err = ErrLogChanged
			return
		}
		r.Verdict = port.FromKafka
		r.Offset, ok = l.UnreadOffset(at)
		// The bound does not apply to records that the ledger has read.
		lowest := max(min(p.Scale.Edge(answer.start), l.First()), min(p.Scale.Edge(answer.earliest), l.Next()))
		if r.Offset < lowest {
			r = port.Resolution{Verdict: port.Lost, Reason: port.ReasonEvicted, Offset: lowest}
		}
		r.At = l.BeforeAny(r.Offset)
	})
	return r, ok, err
}

// HasReadSince reports whether the ledger has read all records that were written from a time on.
func (p *Partition) HasReadSince(since int64) (hasRead bool) {
	p.View(func(l *ledger.Ledger) {
		hasRead = l.Started() && (l.First() == 0 || l.Epochs().OpenedBefore(time.UnixMilli(since)))
	})
	return hasRead
}

// sharedLookUp returns the answer for a time in a partition that is not mapped, and the ledger to which it applies.
func (b *Replica) sharedLookUp(ctx context.Context, p *Partition, since int64) (span ledgerSpan, answer timeAnswer, err error) {
	err = p.Wait(ctx, func(l *ledger.Ledger) bool {
		if !l.Started() {
			return false
		}
		oldest, _ := l.Epochs().Resolve(port.Position{})
		span = ledgerSpan{reset: l.LastReset(), first: oldest.Next, next: l.Next()}
		if l.HasUnread() {
			span.unreadTo = l.First()
		}
		return true
	})
	if err != nil {
		return span, answer, err
	}
	answer, err = p.timeLookups.share(ctx, span, since, func() (timeAnswer, error) { return b.lookUpTime(ctx, p, span, since) })
	return span, answer, err
}

func (b *Replica) findTime(ctx context.Context, p *Partition, span ledgerSpan, since int64) (timesearch.Result, error) {
	query := timesearch.Query{TP: p.From, Time: since, TrustsEmpty: true, Cache: &p.searchCache, Reset: span.reset}
	if b.cfg.MaxSince > 0 {
		query.NotBefore = b.unreadBound().oldest
	}
	older, isSure := p.OlderThan(time.UnixMilli(since))
	if isSure {
		query.After = older
	}
	return timesearch.In(b.cfg.Offsets, b.cfg.Replayer).Find(ctx, query)
}

// lookUpTime asks Kafka for the first record from a time on, and whether a reader would miss any.
func (b *Replica) lookUpTime(ctx context.Context, p *Partition, span ledgerSpan, since int64) (a timeAnswer, err error) {
	a.Result, err = b.findTime(ctx, p, span, since)
	if err != nil {
		return a, err
	}
	// This is asked second, so that it shows every deletion that has affected the first answer.
	a.earliest, err = b.cfg.Offsets.Earliest(ctx, p.From)
	if err != nil {
		return a, err
	}
	now := time.Now().UnixMilli()
	a.start = max(a.Offset, a.earliest)
	// Records without plausible timestamps may be older than the operator allows.
	isAllowed := b.cfg.MaxSince > 0 && a.start < span.unreadTo && !a.IsUndated && !a.MayBeTooOld
	switch {
	case a.start < span.first && !isAllowed:
		a.start, a.limited = span.first, port.SinceStart
		a.complete, err = b.timeOfStart(ctx, p, span, min(max(since, a.Timestamp)+1, now), now)
	case a.IsEstimate():
		a.limited, a.complete = port.SinceTimestamps, now
	default:
		a.complete, err = b.timeAfterDeleted(ctx, p, span, a, since)
		if a.complete > since {
			a.limited = port.SinceRetention
		}
	}
	return a, err
}

// A startSearch is the progress of timeOfStart: the result lies in [low, high].
type startSearch struct {
	reset     port.Epoch
	first     port.Offset
	low, high int64
}

// timeOfStart returns the earliest time from which the ledger has read all records. It is at least low. Timestamps may be
// out of order, so no single record shows it, and a binary search needs up to some forty steps. Its progress is
// kept, so that this happens once, and ends even if a distant Kafka makes some lookups time out.
func (b *Replica) timeOfStart(ctx context.Context, p *Partition, span ledgerSpan, low, now int64) (int64, error) {
	for {
		s := startSearch{reset: span.reset, first: span.first, low: low, high: now}
		known := p.startSearch.Load()
		if known != nil && known.reset == s.reset && known.first == s.first {
			s = *known
		}
		if s.low >= s.high {
			return min(max(s.low, low), now), nil
		}
		middle := s.low + (s.high-s.low)/2
		found, err := b.findTime(ctx, p, span, middle)
		switch {
		case err != nil:
			return 0, err
		case found.Offset >= span.first:
			s.high = middle
		default:
			s.low = max(middle, found.Timestamp) + 1
		}
		p.startSearch.CompareAndSwap(known, &s)
	}
}
