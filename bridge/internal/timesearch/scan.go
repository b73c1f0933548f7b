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
	// maxTailOffsets limits how far lastTimestamp looks behind transaction markers and aborted records.
	maxTailOffsets = 8192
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
	bytes            int
	stopAt           time.Time // It is zero if the caller has no deadline.
}

// scan returns the result, given that all records before an offset are older than the time.
func (s *search) scan(ctx context.Context, from port.Offset) (Result, error) {
	c := &scanner{search: s, next: min(from, s.end), unplaced: -1, future: -1}
	deadline, ok := ctx.Deadline()
	if ok {
		c.stopAt = time.Now().Add(time.Until(deadline) / 2)
	}
	err := c.readTo(ctx, from+1)
	if err != nil || c.isDone() {
		return c.result(), err
	}
	last, err := s.lastTimestamp(ctx, c.next)
	if err != nil || last <= 0 && c.lastOld == 0 && c.unplaced >= 0 { // Nothing suggests that the log has timestamps.
		return c.result(), err
	}
	near, err := s.bisect(ctx, c.next, last > 0)
	if err != nil {
		return Result{}, err
	}
	bytesPerOffset := float64(c.bytes) / float64(c.next-from)
	if near-c.next <= fewOffsets || float64(near-c.next)*bytesPerOffset < maxScanBytes {
		err = c.readTo(ctx, near)
	}
	checked := s.end
	if !c.isDone() && c.next < near && !c.isClose() {
		checked = c.next
		c.next, c.unplaced, c.future = near, -1, -1
	}
	if err == nil {
		err = c.readTo(ctx, s.end)
	}
	result := c.result()
	result.Checked = min(result.Checked, checked)
	return result, err
}

func (c *scanner) isDone() bool { return c.match != nil || c.next >= c.end }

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
	case c.next >= c.end:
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
	case r.Timestamp < c.Time:
		c.lastOld, c.unplaced, c.future = r.Timestamp, -1, -1
	case c.future >= 0:
		c.match = new(at(c.future, -1))
	default:
		c.match = new(at(r.Offset, r.Timestamp))
	}
}

func (s *search) isPlausible(timestamp int64) bool { return timestamp > 0 && timestamp <= s.horizon }

// bisect returns an offset, at least from, before which the records seem to be older than the time by maxDisorder.
// If the log ends with timestamps, records without any count as being from before its producers had them.
func (s *search) bisect(ctx context.Context, from port.Offset, endsWithTimestamps bool) (port.Offset, error) {
	low, high := from, s.end
	for low < high {
		middle := low + (high-low)/2
		newest, seen, dated, next, bytes := int64(0), 0, 0, middle, 0
		err := s.read(ctx, port.ReplayRange{From: middle, To: high, Bytes: probeBytes}, func(f port.Fetched) bool {
			for i := range f.Records {
				timestamp := f.Records[i].Timestamp
				seen++
				if timestamp > 0 {
					dated++
				}
				if s.isPlausible(timestamp) {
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
		isOld := newest > 0 && newest < s.Time-maxDisorder.Milliseconds()
		precedesTimestamps := seen > 0 && dated == 0 && endsWithTimestamps && next < high
		if isOld || precedesTimestamps {
			low = next
		} else {
			high = middle
		}
	}
	return low, nil
}

// lastTimestamp returns the timestamp of the log's last record. It is -1 if that has none, precedes from, or is not found.
func (s *search) lastTimestamp(ctx context.Context, from port.Offset) (timestamp int64, err error) {
	timestamp = -1
	isFound, to := false, s.end
	// The first range has room for a record and the marker of its transaction.
	for length := port.Offset(2); !isFound && err == nil && to > from && length <= maxTailOffsets; length *= 8 {
		begin := max(from, s.end-length)
		err = s.read(ctx, port.ReplayRange{From: begin, To: to}, func(f port.Fetched) bool {
			if len(f.Records) > 0 {
				timestamp, isFound = f.Records[len(f.Records)-1].Timestamp, true
			}
			return true
		})
		to = begin
	}
	return timestamp, err
}

// read calls visit with each fetch of a range for as long as it returns true.
func (s *search) read(ctx context.Context, r port.ReplayRange, visit func(port.Fetched) bool) error {
	r.TP, r.Impatient = s.TP, true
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
