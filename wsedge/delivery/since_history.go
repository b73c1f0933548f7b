package delivery

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/history"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file reads a history from a time on. It is collected in memory, because its partitions are merged, and because
// the head of the response must say whether it is complete.

const (
	// maxTimedHistories is how many are collected at once.
	maxTimedHistories = 8
	// maxTimedHistoryBytes limits the frames of one. Its first record may be larger.
	maxTimedHistoryBytes = 8 << 20
)

// HistorySince returns the first records from op.StartTime on, at most limit. It reads them as one replay,
// and adds a warning to the op if any are missing.
func (svc *Service) HistorySince(ctx context.Context, op *protocol.Op, view bridge.TopicView, limit int) (*protocol.TimedHistory, *protocol.Error) {
	who := rights.UserIn(ctx)
	if !svc.replayQuota.Take(who, 1, int64(svc.Limits.WaitingReplays)) {
		return nil, svc.tooManyReplays()
	}
	defer svc.replayQuota.Release(who, 1)
	svc.replaying.Add(1)
	defer svc.replaying.Add(-1)
	partitions := partitionsOf(op, view)
	found, reach, oe := svc.resolveTime(ctx, op, partitions)
	if oe != nil {
		return nil, oe
	}
	c := &historyCollector{svc: svc, op: op, limit: limit, history: protocol.TimedHistory{Reach: reach}}
	err := c.readAll(ctx, partitions, found)
	if err != nil {
		return nil, protocol.Unavailable("cannot read the records from Kafka in time; try again, ask for a later since, or use /sse, which has no time limit", err)
	}
	result := c.history
	for _, r := range c.records {
		result.Frames = append(result.Frames, r.frame)
	}
	return &result, nil
}

// A historyCollector reads one partition after the other, and keeps the oldest records of all.
type historyCollector struct {
	svc     *Service
	op      *protocol.Op
	limit   int
	history protocol.TimedHistory
	records []collectedRecord
	cutAt   int64 // If history.More is set, this is the order of the first record that was dropped.
}

type collectedRecord struct {
	frame []byte
	// order is the highest timestamp of the partition so far, so that sorting by it keeps each partition's order.
	order  int64
	part   int             // This is the partition's index in the vector.
	before bridge.Position // A client that lacks the record continues from here.
}

func (c *historyCollector) readAll(ctx context.Context, partitions []int32, found []port.TimeStart) error {
	endHistory, err := c.svc.timedHistories.Acquire(ctx, rights.UserIn(ctx), nil)
	if err != nil {
		return err
	}
	defer endHistory()
	endReplay, err := c.svc.replays.Acquire(ctx, rights.UserIn(ctx), c.svc.replayWaits)
	if err != nil {
		return err
	}
	defer endReplay()
	for i, start := range found {
		c.history.At = append(c.history.At, protocol.PartitionPosition{Partition: partitions[i], Position: start.Head})
		if start.Replay.Verdict == bridge.Lost {
			c.noteGap(start.Replay.Reason)
		}
		if !start.Head.After(start.Replay.At) {
			continue
		}
		isCached := start.DerivesTombstones && c.readCache(i, start)
		warnOfTombstones(c.op, start, isCached)
		if !isCached {
			err := c.read(ctx, i, start)
			if err != nil {
				return err
			}
		}
		c.trim()
	}
	return nil
}

// read collects a partition's records up to its head, or up to one that trim will certainly drop.
func (c *historyCollector) read(ctx context.Context, part int, start port.TimeStart) error {
	svc := c.svc
	tp := bridge.TopicPartition{Topic: c.op.Subject.Topic, Partition: c.history.At[part].Partition}
	rate := svc.replayPace.Reader(func() { svc.Limits.Reached(limits.ReplayBytes) })
	defer rate.End()
	next := collectedRecord{part: part, before: start.After}
	count, size := 0, 0
	var frame []byte
	return svc.Backend.Replay(ctx, tp, start.Replay.Offset, rate.Before, func(batch bridge.Replayed) error {
		rate.Read(replayedBytes(batch))
		if batch.Gap != "" {
			c.noteGap(batch.Gap)
		}
		for _, r := range batch.Records {
			if r.Pos.After(start.Head) || !c.op.Subject.Matches(r.Key) {
				continue
			}
			frame = svc.Encoder.AppendMsg(frame[:0], tp, r.Record, r.Pos, bridge.Position{}, false)
			if c.op.Filter != nil && !c.op.Filter.Test(wsframe.Payload(frame)) {
				continue
			}
			next.frame, next.order = bytes.Clone(frame), max(next.order, r.Timestamp)
			c.records = append(c.records, next)
			next.before = r.Pos
			count, size = count+1, size+len(frame)
			if c.exceeds(count, size) || c.history.More && next.order > c.cutAt {
				return bridge.ErrStop
			}
		}
		if !start.Head.After(batch.At) {
			return bridge.ErrStop
		}
		return nil
	})
}

// readCache is like read, but uses the cache. If that does not reach back to the start, it collects nothing and returns false.
func (c *historyCollector) readCache(part int, start port.TimeStart) bool {
	log := c.svc.Cache.Log(c.op.Subject.Topic, c.history.At[part].Partition)
	from, ok := log.Seek(start.After)
	bounds := log.Bounds()
	if !ok || start.After.After(bounds.Head) {
		return false
	}
	gaps := log.Gaps(from)
	reader := history.Read(&c.op.Subject, c.op.Filter, c.limit+1, []history.Part{{Log: log, Bounds: bounds, Found: true, From: from}})
	next := collectedRecord{part: part, before: start.After}
	var records []collectedRecord
	for size := 0; !c.exceeds(len(records), size); size += len(next.frame) {
		frame, err := reader.Next()
		if err != nil || log.Bounds().Start > from { // The reader skips first records that were evicted meanwhile.
			return false
		}
		if frame == nil {
			break
		}
		next.frame, next.order = bytes.Clone(frame), max(next.order, reader.Timestamp())
		records = append(records, next)
		_, next.before = reader.Position()
	}
	for _, gap := range gaps {
		c.noteGap(gap.Reason)
	}
	c.records = append(c.records, records...)
	c.history.At[part].Position = bounds.Head
	return true
}

func (c *historyCollector) exceeds(count, size int) bool {
	return count > c.limit || count > 1 && size > maxTimedHistoryBytes
}

// trim sorts the records, drops those that do not fit, and moves the vector back before them.
func (c *historyCollector) trim() {
	slices.SortStableFunc(c.records, func(a, b collectedRecord) int { return cmp.Compare(a.order, b.order) })
	size := 0
	for i, r := range c.records {
		size += len(r.frame)
		isAfterCut := c.history.More && r.order > c.cutAt
		if !isAfterCut && !c.exceeds(i+1, size) {
			continue
		}
		if !isAfterCut {
			c.history.More, c.cutAt = true, r.order
		}
		for _, dropped := range slices.Backward(c.records[i:]) {
			c.history.At[dropped.part].Position = dropped.before
		}
		c.records = slices.Delete(c.records, i, len(c.records))
		return
	}
}

// noteGap reports lost records. An array has no place for a gap, and their times are unknown.
func (c *historyCollector) noteGap(reason string) {
	c.history.Reach.Complete, c.history.Reach.Limited = c.op.StartTime.Asked, reason
	c.op.Warnings.Add("Some records are missing (" + reason + "): subscribe with since to see where.")
}
