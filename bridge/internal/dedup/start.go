package dedup

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// lookupStep is the granularity of the timestamps that are looked up in Kafka. Rounding lets many
	// concurrent searches share one cached lookup.
	lookupStep = 10 * time.Second
	// maxUnobserved limits the use of two heuristics: the topic's retention, and the timestamps of records that
	// have since been deleted. They apply only if the first attempt was at most this long before the node began
	// to observe the partition. A manual purge of the topic makes both wrong, so they are used only where a
	// prompt retry would otherwise fail as uncertain.
	maxUnobserved = 2 * time.Minute
)

// findStart finds the lowest offset at which the record could be, and starts the scan there. It asks Kafka only
// if the ledger and the record cache cannot answer.
func (s *search) findStart(ctx context.Context, w window) error {
	since := s.tried.First.Add(-marginBefore).Truncate(lookupStep)
	var older port.Offset
	var sure, useHeuristics bool
	if s.partition != nil {
		older, sure = s.partition.OlderThan(since)
		useHeuristics = s.partition.WatchedSince().Before(s.tried.First.Add(maxUnobserved))
	}
	if !sure && !useHeuristics {
		older = 0
	}
	if w.from == 0 || sure && s.isAbsentFrom(older, w) {
		s.startAt(w.next)
		return nil
	}
	if err := s.chargeUser(lookupBytes); err != nil {
		return err
	}
	// Every record before start is older than the first attempt. But if Kafka has deleted the wanted record,
	// start lies after it, so start alone does not prove that the record was never written.
	start, err := s.offsetAtTime(ctx, since)
	if err != nil {
		return err
	}
	if w.complete && w.from < start || s.isAbsentFrom(min(older, start), w) {
		s.startAt(w.next)
		return nil
	}
	earliest, err := s.cfg.Offsets.Earliest(ctx, s.current)
	if err != nil {
		return err
	}
	// If Kafka still has a record from before the attempt, retention cannot have deleted the wanted record,
	// which would come after it.
	after, err := s.afterRecord(ctx, span{earliest, start}, w.from)
	if err != nil {
		return err
	}
	if after != none && s.isAbsentFrom(after, w) {
		s.startAt(w.next)
		return nil
	}
	// The ledger has the message ids from w.from on, so only deleted records before that offset are in
	// question.
	if deleted := min(earliest, w.from); after == none && older < deleted {
		if !useHeuristics {
			return errRetention
		}
		if err := s.checkRetention(ctx, since, deleted, w); err != nil {
			return err
		}
	}
	// The scan starts one offset early. There it finds either an older record, or an offset without a record, which
	// shows that compaction may have removed records.
	s.startAt(max(min(start, w.from)-1, earliest))
	return nil
}

func (s *search) startAt(at port.Offset) {
	s.progress = progress{started: true, at: at, hole: none}
}

// isAbsentFrom reports whether the ledger or the record cache proves that the record is not in [from, w.next).
// The caller has already checked that the ledger's window lacks the message id.
func (s *search) isAbsentFrom(from port.Offset, w window) bool {
	return s.partition != nil && (from >= w.from || s.partition.LacksKey(s.recordKey, from))
}

// offsetAtTime returns an offset before which every record in Kafka is older than t.
func (s *search) offsetAtTime(ctx context.Context, t time.Time) (port.Offset, error) {
	start, err := s.lookup(ctx, lookupKey{"start", t.UnixMilli()}, func(ctx context.Context) (int64, error) {
		found, err := timesearch.In(s.cfg.Offsets, s.cfg.Replayer).Find(ctx, timesearch.Query{TP: s.current, Time: t.UnixMilli()})
		return int64(found.Checked), err
	})
	return port.Offset(start), err
}

// afterRecord finds any record that Kafka still has in the span, and returns the offset after it, or none. It
// first tries the span's last offset, which the scan and concurrent searches need anyway, then the offsets from
// the start of the ledger's window, and then the whole span.
func (s *search) afterRecord(ctx context.Context, in span, window port.Offset) (port.Offset, error) {
	for _, from := range []port.Offset{in.next - 1, window, in.from} {
		for in.from <= from && from < in.next {
			p, err := s.read(ctx, readRequest{span: span{from, in.next}, oneBatch: true})
			if err != nil {
				return none, err
			}
			hole := p.hole(from)
			if hole.from > from {
				return from + 1, nil
			}
			from = hole.next
		}
	}
	return none, nil
}

// checkRetention returns errRetention if the record may have been among the deleted ones, which are those
// before the offset deleted. If they all predate the cluster's first read of the partition, the topic's
// retention can show that they were older than the attempt. That is not accepted for records that the cluster
// has read: an operator may have deleted them early, and subscribers have already received them.
func (s *search) checkRetention(ctx context.Context, since time.Time, deleted port.Offset, w window) error {
	if s.cfg.Policies == nil || deleted > w.firstConsumed {
		return errRetention
	}
	q := lookupKey{"retention", time.Now().Truncate(lookupStep).UnixMilli()}
	retention, err := s.lookup(ctx, q, func(ctx context.Context) (int64, error) {
		retention, err := s.cfg.Policies.Retention(ctx, s.current.Topic)
		return int64(retention), err
	})
	if err == nil && time.Since(since) >= time.Duration(retention)-maxSkew {
		return errRetention
	}
	return err
}
