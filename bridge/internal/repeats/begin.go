package repeats

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// askStep is the precision of the times that Kafka is asked about, so that a crowd has few questions.
	askStep = 10 * time.Second
	// maxUnseen is how long before the node began to watch a partition a first attempt may be, and still be
	// judged by hints: the topic's retention, and the timestamps of deleted records. A purge defeats both, so
	// they serve only where a quick repeat would otherwise be refused.
	maxUnseen = 2 * time.Minute
)

// begin finds the offset from which the record can be. It asks Kafka only if the node does not know.
func (s *search) begin(ctx context.Context, w window) error {
	since := s.tried.First.Add(-lead).Truncate(askStep)
	var older port.Offset
	var sure, takesHints bool
	if s.partition != nil {
		older, sure = s.partition.OlderThan(since)
		takesHints = s.partition.WatchedSince().Before(s.tried.First.Add(maxUnseen))
	}
	if !sure && !takesHints {
		older = 0
	}
	if w.from == 0 || sure && s.isKnownFrom(older, w) {
		s.beginAt(w.next)
		return nil
	}
	if err := s.pay(askBytes); err != nil {
		return err
	}
	// Every record before start is older than the first attempt. But start is later than the record
	// if Kafka has removed that.
	start, err := s.startOf(ctx, since)
	if err != nil {
		return err
	}
	if w.whole && w.from < start || s.isKnownFrom(min(older, start), w) {
		s.beginAt(w.next)
		return nil
	}
	earliest, err := s.cfg.Offsets.Earliest(ctx, s.in)
	if err != nil {
		return err
	}
	// An older record that is still there shows that the record is not before it.
	after, err := s.afterRecord(ctx, span{earliest, start}, w.from)
	if err != nil {
		return err
	}
	if after != none && s.isKnownFrom(after, w) {
		s.beginAt(w.next)
		return nil
	}
	// The ledger has the ids of the deleted records from w.from on.
	if deleted := min(earliest, w.from); after == none && older < deleted {
		if !takesHints {
			return errRetention
		}
		if err := s.checkRetention(ctx, since, deleted, w); err != nil {
			return err
		}
	}
	// One offset earlier, where the scan finds either an older record or a hole.
	s.beginAt(max(min(start, w.from)-1, earliest))
	return nil
}

func (s *search) beginAt(at port.Offset) {
	s.progress = progress{begun: true, at: at, hole: none}
}

// isKnownFrom reports whether the ledger or the cache show that the record is not in [from, w.next).
func (s *search) isKnownFrom(from port.Offset, w window) bool {
	return s.partition != nil && (from >= w.from || s.partition.LacksKey(s.recordKey, from))
}

// startOf returns an offset before which every record in Kafka is older than a time.
func (s *search) startOf(ctx context.Context, t time.Time) (port.Offset, error) {
	start, err := s.ask(ctx, question{"start", t.UnixMilli()}, func(ctx context.Context) (int64, error) {
		start, err := s.cfg.Offsets.AtTime(ctx, s.in, t)
		return int64(start), err
	})
	return port.Offset(start), err
}

// afterRecord returns the offset after a record that Kafka has in a span, or none. It prefers the last
// offset, which a scan needs too and which a crowd has in common, and then those of the ledger's window.
func (s *search) afterRecord(ctx context.Context, in span, window port.Offset) (port.Offset, error) {
	for _, from := range []port.Offset{in.next - 1, window, in.from} {
		for in.from <= from && from < in.next {
			p, err := s.read(ctx, need{span: span{from, in.next}, one: true})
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

// checkRetention returns errRetention if the record may be among those before an offset, which Kafka has
// deleted. A cluster that is younger than a partition's last record has seen none of them, so the topic's
// retention must show that they were older. That is not enough for records that the cluster has read:
// somebody may have deleted them early, and subscribers have got them.
func (s *search) checkRetention(ctx context.Context, since time.Time, deleted port.Offset, w window) error {
	kafka, ok := s.cfg.Policies.(port.TopicRetention)
	if !ok || deleted > w.began {
		return errRetention
	}
	q := question{"retention", time.Now().Truncate(askStep).UnixMilli()}
	keeps, err := s.ask(ctx, q, func(ctx context.Context) (int64, error) {
		keeps, err := kafka.Retention(ctx, s.in.Topic)
		return int64(keeps), err
	})
	if err == nil && time.Since(since) >= time.Duration(keeps)-maxSkew {
		return errRetention
	}
	return err
}
