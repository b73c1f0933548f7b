package timesearch

import (
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Cache has what searches have read of one partition, so that a quiet one is not read again. Entries stay valid until
// the log grows, because compaction and retention only remove records. The zero value is empty, and it is safe for
// concurrent use.
type Cache struct {
	quiet atomic.Pointer[quietLog]
	// tail also lets a search get further after the one before has run out of time.
	tail atomic.Pointer[tail]
}

// A logVersion changes when a log gets records or is replaced.
type logVersion struct {
	reset port.Epoch
	end   port.Offset
}

func (s *search) version() logVersion { return logVersion{s.Reset, s.end} }

// A quietLog is the result of a search that has found no record. It holds for each time from validFrom on.
type quietLog struct {
	version   logVersion
	result    Result
	validFrom int64
	// These are as in the scanner.
	lastOld, nearestFuture int64
}

// cached returns the result if no reading is needed for it.
func (s *search) cached() (result Result, ok bool) {
	if s.After >= s.end {
		return s.none(), true
	}
	known := s.Cache.quiet.Load()
	if known == nil || known.version != s.version() || s.Time < known.validFrom {
		return result, false
	}
	callerKnowsMore := s.After > known.result.Checked
	if callerKnowsMore || s.isPlausible(known.nearestFuture) {
		return result, false
	}
	result = known.result
	result.MayBeTooOld = !result.IsEnd && known.lastOld < s.NotBefore
	return result, true
}

// cacheNone returns the end of the log, and keeps that as the result from a time on.
func (s *search) cacheNone(validFrom int64) Result {
	s.Cache.quiet.Store(&quietLog{version: s.version(), result: s.none(), validFrom: validFrom})
	return s.none()
}

// cache keeps the result of a scan that has found no record, unless it has run out of bytes or time.
func (c *scanner) cache(result Result) {
	isCutShort := !c.isDone() && !c.lacksTimestamps || c.isLate && result.IsEstimate()
	if c.match != nil || isCutShort {
		return
	}
	c.Cache.quiet.Store(&quietLog{version: c.version(), result: result, validFrom: c.olderThan, lastOld: c.lastOld, nearestFuture: c.nearestFuture})
}
