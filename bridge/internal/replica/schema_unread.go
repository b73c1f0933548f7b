package replica

import (
	"cmp"
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// For keys and values that cannot be decoded see the constant undecoded. A record that a mapping
// cannot map becomes a gap. A metric counts both, and the log says where the records are in Kafka.

// recordLocation says where a record is. The cache does not store offsets, so a record from the
// cache has only a position.
type recordLocation struct {
	port.TopicPartition
	offset port.Offset // -1: not known
	pos    port.Position
}

type unreadable struct {
	recordLocation
	schema  port.SchemaID
	mapping string // the mapping that cannot map the record; empty: its schema cannot decode it
	format  bool   // its topic's format cannot read it
	err     error
}

const (
	// maxReports is how many reports of one topic or mapping are logged in a minute, because all its
	// records may be undecodable. Each has its own limit, so that it cannot hide the others.
	maxReports = 10
	// maxWaitingReports is how many wait to be logged.
	maxWaitingReports = 100 * maxReports
)

// report counts and logs an unreadable record. It never waits, because the caller may hold locks of
// the cache.
func (s *Schemas) report(u unreadable) {
	name := cmp.Or(u.mapping, u.Topic)
	s.b.cfg.Metrics.Undecoded(name)
	throttle, known := s.throttles.Load(name)
	if !known {
		throttle, _ = s.throttles.LoadOrStore(name, new(limiter.LogThrottle))
	}
	if !throttle.(*limiter.LogThrottle).AllowBurst(maxReports, time.Minute) {
		return
	}
	select {
	case s.unreadable <- u:
	default:
	}
}

// logUnreadable writes reports to the log until ctx ends.
func (s *Schemas) logUnreadable(ctx context.Context) {
	for {
		select {
		case u := <-s.unreadable:
			s.logReport(u)
		case <-ctx.Done():
			return
		}
	}
}

func (s *Schemas) logReport(u unreadable) {
	if p := s.b.Lookup(u.TopicPartition); p != nil && u.offset < 0 {
		p.View(func(l *ledger.Ledger) { u.offset, _ = l.Epochs().Offset(u.pos) })
	}
	line := s.b.log.Warn().Err(u.err).Str("topic", u.Topic).Int32("partition", u.Partition).Int64("offset", int64(u.offset))
	switch {
	case u.mapping != "":
		line.Str("subjects", u.mapping).Msg("cannot map a record to subjects: subscribers get a gap")
	case u.format:
		line.Msg("cannot read a record in its topic's format: apps get nothing of its content")
	default:
		line.Stringer("schema", u.schema).Msg("cannot decode a record with its schema: " + undecoded)
	}
}
