package timesearch

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file reads the part of a log about which Kafka's search says nothing.
//
// A record from the future, or without a timestamp, was written before the next record that has a plausible one. So it is
// skipped if that record is too old, and kept at the end of the log. Right before the first match the reader gets what
// Kafka's search would give: those from the future, but not those without a timestamp.

const (
	// maxScanBytes limits what a search reads in order, because clients wait for it.
	maxScanBytes = 16 << 20
	// maxDisorder is by how much timestamps are assumed to be out of order in a range that is too large to read.
	maxDisorder = time.Minute
	// A probe of the binary search fetches probeBytes at a time, and gives up after maxProbeBytes.
	probeBytes, maxProbeBytes = 16 << 10, 256 << 10
)

// A scanner reads a log forwards until it finds a record from the time on.
type scanner struct {
	*search
	next  port.Offset
	match *Result
	// lastOld is the timestamp of the last record that was too old, or 0. After it, unplaced is the first record of
	// unknown age, and future the first from the future. Both are -1 if there is none.
	lastOld          int64
	unplaced, future port.Offset
	// nearestFuture is the lowest timestamp from the future, or 0.
	nearestFuture int64
	// olderThan is a time that all plausible timestamps before next precede.
	olderThan int64
	// recordsEnd is an offset from which the log has no record.
	recordsEnd port.Offset
	bytes      int
	stopAt     time.Time // It is zero if the caller has no deadline.
	isLate     bool      // A read has ended because of stopAt.
	// lacksTimestamps means that neither the first records nor the last one have any, so the rest is not read.
	lacksTimestamps bool
}

// scan returns the result by reading the log after a prefix.
func (s *search) scan(ctx context.Context, old prefix) (Result, error) {
	c := &scanner{search: s, next: min(old.end, s.end), olderThan: old.olderThan, recordsEnd: s.end, unplaced: -1, future: -1}
	deadline, ok := ctx.Deadline()
	if ok {
		c.stopAt = time.Now().Add(time.Until(deadline) / 2)
	}
	result, err := c.run(ctx)
	if err == nil {
		c.cache(result)
	}
	return result, err
}

func (c *scanner) run(ctx context.Context) (Result, error) {
	from := c.next
	err := c.readTo(ctx, from+1)
	if err != nil || c.isDone() {
		return c.result(), err
	}
	last, err := c.readTail(ctx, c.next)
	if err != nil {
		return Result{}, err
	}
	c.recordsEnd = last.end
	if !last.isFound { // Compaction may have removed all the rest, and each probe there would wait for the broker.
		err = c.readTo(ctx, c.next+1)
	}
	c.lacksTimestamps = last.timestamp <= 0 && c.lastOld == 0 && c.unplaced >= 0
	if err != nil || c.isDone() || c.lacksTimestamps {
		return c.result(), err
	}
	near, err := c.bisect(ctx, last.timestamp > 0)
	if err != nil {
		return Result{}, err
	}
	bytesPerOffset := float64(c.bytes) / float64(c.next-from)
	if near-c.next <= fewOffsets || float64(near-c.next)*bytesPerOffset < maxScanBytes {
		err = c.readTo(ctx, near)
	}
	checked := c.end
	if !c.isDone() && c.next < near && !c.isClose() {
		checked = c.next
		c.next, c.unplaced, c.future = near, -1, -1
		c.olderThan = c.Time
	}
	if err == nil {
		err = c.readTo(ctx, c.recordsEnd)
	}
	result := c.result()
	result.Checked = min(result.Checked, checked)
	return result, err
}

func (c *scanner) isDone() bool { return c.match != nil || c.next >= c.recordsEnd }

// isClose reports whether a reader who begins here goes back at most half as far again as it has asked. That is better
// than an estimate, which may miss records.
func (c *scanner) isClose() bool {
	return c.lastOld >= c.NotBefore && c.Time-c.lastOld <= (time.Now().UnixMilli()-c.Time)/2
}

func (c *scanner) result() Result {
	switch {
	case c.match != nil:
		return *c.match
	case c.unplaced >= 0:
		return Result{Offset: c.unplaced, Timestamp: -1, Checked: c.unplaced, IsUndated: c.unplaced != c.future, MayBeTooOld: c.lastOld < c.NotBefore}
	case c.next >= c.recordsEnd:
		return c.none()
	}
	return Result{Offset: c.next, Timestamp: -1, Checked: c.next, MayBeTooOld: c.lastOld < c.NotBefore}
}

// readTo reads whole fetches until it has a match, has reached an offset, or has used up its bytes or its time.
func (c *scanner) readTo(ctx context.Context, offset port.Offset) error {
	if c.isDone() || c.next >= offset {
		return nil
	}
	return c.read(ctx, port.ReplayRange{From: c.next, To: c.end}, func(f port.Fetched) bool {
		if f.Unreadable != nil && c.unplaced < 0 {
			c.unplaced = f.From
		}
		for i := 0; i < len(f.Records) && c.match == nil; i++ {
			c.visit(&f.Records[i])
		}
		c.next, c.bytes = f.Next, c.bytes+f.Bytes
		isLate := !c.stopAt.IsZero() && time.Now().After(c.stopAt) && offset-c.next > fewOffsets
		c.isLate = c.isLate || isLate
		return c.match == nil && c.next < offset && c.bytes < maxScanBytes && !isLate
	})
}

func (c *scanner) visit(r *port.Record) {
	switch {
	case !c.isPlausible(r.Timestamp):
		if c.unplaced < 0 {
			c.unplaced = r.Offset
		}
		if c.future < 0 && r.Timestamp > 0 {
			c.future = r.Offset
		}
		if r.Timestamp > 0 && (c.nearestFuture == 0 || r.Timestamp < c.nearestFuture) {
			c.nearestFuture = r.Timestamp
		}
	case r.Timestamp < c.Time:
		c.lastOld, c.unplaced, c.future = r.Timestamp, -1, -1
		c.olderThan = max(c.olderThan, r.Timestamp+1)
	case c.future >= 0:
		c.match = new(at(c.future, -1))
	default:
		c.match = new(at(r.Offset, r.Timestamp))
	}
}

func (s *search) isPlausible(timestamp int64) bool { return timestamp > 0 && timestamp <= s.horizon }

// bisect returns an offset, at least next, before which the records seem to be older than the time by maxDisorder.
// If the log ends with timestamps, records without any count as being from before its producers had them.
func (c *scanner) bisect(ctx context.Context, endsWithTimestamps bool) (port.Offset, error) {
	low, high := c.next, c.recordsEnd
	for low < high {
		middle := low + (high-low)/2
		newest, seen, dated, next, bytes := int64(0), 0, 0, middle, 0
		err := c.read(ctx, port.ReplayRange{From: middle, To: high, Bytes: probeBytes}, func(f port.Fetched) bool {
			for i := range f.Records {
				timestamp := f.Records[i].Timestamp
				seen++
				if timestamp > 0 {
					dated++
				}
				if c.isPlausible(timestamp) {
					newest = max(newest, timestamp)
				}
			}
			next, bytes = f.Next, bytes+f.Bytes
			return newest == 0 && bytes < maxProbeBytes
		})
		if err != nil {
			return 0, err
		}
		// A probe that sees no record, as among aborted ones, says nothing about the time.
		isOld := newest > 0 && newest < c.Time-maxDisorder.Milliseconds()
		precedesTimestamps := seen > 0 && dated == 0 && endsWithTimestamps && next < high
		if isOld || precedesTimestamps {
			low = next
		} else {
			high = middle
		}
	}
	return low, nil
}

// read calls visit with each fetch of a range for as long as it returns true.
func (s *search) read(ctx context.Context, r port.ReplayRange, visit func(port.Fetched) bool) error {
	r.TP, r.Impatient, r.TrustsEmpty = s.TP, true, s.TrustsEmpty
	err := s.kafka.replayer.Replay(ctx, r, func(f port.Fetched) error {
		if !visit(f) || f.Next >= r.To {
			return port.ErrStop
		}
		return nil
	})
	if errors.Is(err, port.ErrStop) {
		return nil
	}
	return err
}
