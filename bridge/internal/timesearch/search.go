// Package timesearch finds the first record of a partition from a time on. It only reads.
//
// Kafka's own search (ListOffsets) looks into a single segment: the first whose largest timestamp is new enough. If it
// finds a record there, all earlier records are older. But it has two faults:
//
//  1. It answers "none" if that segment has no such record, whatever later segments have. A segment that compaction has
//     emptied, or whose records have no timestamps, counts with the time of its file. The largest timestamp also stays
//     after DeleteRecords has removed its record.
//  2. A record from the future is the answer for every time after the records that precede it.
//
// So Find takes only a record with a plausible timestamp from Kafka. Otherwise it narrows the range with what Kafka can
// still tell, and reads the rest itself (scan.go). Times are in unix milliseconds.
package timesearch

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// maxAhead is how far a producer's clock may be ahead before its records count as being from the future.
	maxAhead = time.Minute
	// fewOffsets is a range that costs less to read than to narrow further.
	fewOffsets = 1000
)

// Kafka has the requests of a search.
type Kafka struct {
	offsets  port.Offsets
	replayer port.Replayer
}

// In returns the searches of a Kafka.
func In(offsets port.Offsets, replayer port.Replayer) Kafka { return Kafka{offsets, replayer} }

// A Query asks for the first record of a partition whose timestamp is at least Time.
type Query struct {
	TP   port.TopicPartition
	Time int64
	// After is an offset before which the caller knows all records to be older, or 0. It only saves work.
	After port.Offset
	// NotBefore is the time before which the caller may read no record, or 0. See Result.MayBeTooOld.
	NotBefore int64
	// IsBestEffort accepts "none" unless the partition's largest timestamp contradicts it. It is for callers that promise
	// nothing about the result, and must not wait for the last record of each quiet partition, which may be in tiered storage.
	IsBestEffort bool
	// TrustsEmpty is that of port.ReplayRange.
	TrustsEmpty bool
	// Cache is the partition's, or nil. Reset must change whenever the log's offsets may have changed their meaning.
	Cache *Cache
	Reset port.Epoch
}

// A Result says where a reader begins. If the search is uncertain, that is before the first record from the time on.
type Result struct {
	Offset port.Offset
	// IsEnd means that there is no such record, and that Offset is the end of the log.
	IsEnd bool
	// Timestamp is that of the record at Offset if it is known to be the first from the time on, and otherwise -1.
	Timestamp int64
	// IsUndated means that the records at Offset have no timestamps, so they may be of any age.
	IsUndated bool
	// MayBeTooOld means that the search has found no record from the time on, and that those at Offset may be from before
	// Query.NotBefore.
	MayBeTooOld bool
	// Checked is an offset before which no record is from the time on. It is below Offset if the range between them was too
	// large to read. Timestamps there are then assumed to be out of order by at most maxDisorder.
	Checked port.Offset
}

// IsEstimate reports whether records from the time on may precede Offset.
func (r Result) IsEstimate() bool { return r.Checked < r.Offset }

func at(offset port.Offset, timestamp int64) Result {
	return Result{Offset: offset, Timestamp: timestamp, Checked: offset}
}

// A search is one call of Find.
type search struct {
	Query
	kafka   Kafka
	horizon int64       // Later timestamps are from the future.
	end     port.Offset // This is the last stable offset, from before the answers that it limits.
}

// Find searches a partition. For a time up to 0 it returns the start of the log.
func (k Kafka) Find(ctx context.Context, q Query) (Result, error) {
	if q.Time <= 0 {
		earliest, err := k.offsets.Earliest(ctx, q.TP)
		return at(earliest, -1), err
	}
	if q.Cache == nil {
		q.Cache = new(Cache)
	}
	s := &search{Query: q, kafka: k, horizon: max(q.Time, time.Now().UnixMilli()) + maxAhead.Milliseconds()}
	offset, timestamp, err := s.ask(ctx, q.Time)
	if err != nil || offset >= 0 && timestamp <= s.horizon {
		return at(offset, timestamp), err
	}
	s.end, err = k.offsets.Latest(ctx, q.TP)
	if err != nil {
		return Result{}, err
	}
	if result, ok := s.cached(); ok {
		return result, nil
	}
	if offset >= 0 {
		return s.scan(ctx, prefix{end: max(offset, q.After), olderThan: q.Time})
	}
	return s.checkNone(ctx)
}

func (s *search) none() Result {
	return Result{Offset: s.end, IsEnd: true, Timestamp: -1, Checked: s.end}
}

func (s *search) ask(ctx context.Context, t int64) (offset port.Offset, timestamp int64, err error) {
	return s.kafka.offsets.RecordAtTime(ctx, s.TP, time.UnixMilli(t))
}

func (s *search) isOld(timestamp int64) bool { return timestamp > 0 && timestamp < s.Time }

// A prefix is the part of a log before end. Its records are older than a time, which is at most that of the search.
type prefix struct {
	end       port.Offset
	olderThan int64
}

// checkNone continues a search after Kafka has found nothing.
func (s *search) checkNone(ctx context.Context) (Result, error) {
	newest, largest := s.kafka.offsets.NewestRecord(ctx, s.TP)
	contradictsNone := largest >= s.Time
	if s.IsBestEffort && !contradictsNone {
		return s.none(), nil
	}
	// The largest timestamp says nothing about records that have none, so the last record must be old too.
	newestIsLast := newest+1 >= s.end
	if s.isOld(largest) && newestIsLast {
		return s.cacheNone(largest + 1), nil
	}
	earliest, err := s.kafka.offsets.Earliest(ctx, s.TP)
	if err != nil || earliest >= s.end {
		return s.none(), err
	}
	old := prefix{end: earliest}
	if s.After > earliest {
		old = prefix{end: s.After, olderThan: s.Time}
	}
	last, err := s.readTail(ctx, old.end)
	if err != nil {
		return Result{}, err
	}
	if s.isOld(largest) && s.isOld(last.timestamp) {
		return s.cacheNone(max(largest, last.timestamp) + 1), nil
	}
	old, err = s.narrow(ctx, old, last)
	if err != nil {
		return Result{}, err
	}
	onlyLastRemains := old.end+1 == last.end
	if onlyLastRemains && s.isOld(last.timestamp) {
		return s.cacheNone(max(old.olderThan, last.timestamp+1)), nil
	}
	return s.scan(ctx, old)
}

// narrow extends a prefix. Each record that Kafka finds for an earlier time ends one, so it looks for the latest time that
// still has an answer. On a quiet partition that is the timestamp of the last record. That guess is tried however few
// offsets are left, because it saves all reading.
func (s *search) narrow(ctx context.Context, old prefix, last tail) (prefix, error) {
	low, high := int64(1), s.Time
	next := max(low, min(last.timestamp, high))
	for hasGuess := s.isOld(last.timestamp); low <= high && (hasGuess || last.end-old.end > fewOffsets); hasGuess = false {
		offset, timestamp, err := s.ask(ctx, next)
		if err != nil {
			return old, err
		}
		if offset >= old.end {
			old = prefix{end: offset, olderThan: next}
		}
		if offset >= 0 {
			low = max(next, timestamp) + 1
		} else {
			high = next - 1
		}
		// Until Kafka has found something, the earliest time is next. An emptied first segment blocks even that.
		next = low
		if low > 1 {
			next += (high - low) / 2
		}
	}
	return old, nil
}
