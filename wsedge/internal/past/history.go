package past

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/internal/history"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file reads a history from a time or a vector on. It is collected in memory, because its partitions are merged, and because
// the head of the response must say whether it is complete.

const (
	// maxTimedHistories is how many are collected at once. They share their fetches from Kafka, so more are cheaper.
	maxTimedHistories = 512
	// A history with more than largeHistoryBytes of frames is large, and only maxLargeHistories of those are collected
	// at once.
	largeHistoryBytes = 128 << 10
	maxLargeHistories = 8
	// maxTimedHistoryBytes limits the frames of one. Its first record may be larger.
	maxTimedHistoryBytes = 8 << 20
	// maxClockAhead is how far a timestamp may be in the future and still decide a record's place among other partitions.
	maxClockAhead = time.Minute
	// recordsPerYield is how many cached records are collected between two looks at the clock.
	recordsPerYield = 16
	// historyRetry is the pause before a history starts again.
	historyRetry = 5 * time.Millisecond
)

// HistorySince returns the first records from op.StartTime on or after op.Resume, at most limit. It adds
// a warning to the op if any are missing.
func (svc *Service) HistorySince(ctx context.Context, op *protocol.Op, view bridge.TopicView, limit int) (*protocol.TimedHistory, *protocol.Error) {
	request := svc.Limits.Fetches.NewRequest(sched.User(rights.UserIn(ctx)))
	for {
		found, reach, oe := svc.startHistory(ctx, op, view)
		if oe != nil {
			return nil, oe
		}
		c := &historyCollector{svc: svc, who: rights.UserIn(ctx), request: request, op: op, view: view, limit: limit, maxBytes: maxTimedHistoryBytes, history: protocol.TimedHistory{Reach: reach}}
		err := c.readAll(ctx, found, 1) // Each partition that is being read may take maxTimedHistoryBytes.
		// Nothing has been sent yet, so the history can simply start again.
		if (errors.Is(err, errNewEpoch) || errors.Is(err, ErrNotYet)) && mono.Sleep(ctx, historyRetry) == nil {
			continue
		}
		if err != nil {
			return nil, protocol.Unavailable("cannot read the records from Kafka in time; try again, ask for a later since, or use /sse, which has no time limit", err)
		}
		result := c.history
		for _, r := range c.records {
			result.Frames = append(result.Frames, r.Frame)
		}
		return &result, nil
	}
}

// mergePageBytes limits the frames of a page, which stay in memory until the client has read them.
const mergePageBytes = 256 << 10

// Merged is a page of a key's records from several partitions, in the order of their timestamps.
type Merged struct {
	protocol.TimedHistory          // It has no Frames.
	Records               []Record // Their frames may be the cache's, so the caller must not keep them while it waits.
	Gaps                  []Gap    // Those of one partition are in order. None is after the page's vector.
}

// A Gap says that records of a partition are missing up to a position.
type Gap struct {
	cache.Gap
	Part int // This is the partition's index in the vector.
}

// Merge returns the next page after op.Resume for a subscription that catches up. The caller limits how many run at once.
// tombstoneGapsTo has each partition's Start.TombstoneGapTo.
func (svc *Service) Merge(ctx context.Context, who rights.User, request *fetchqueue.Request, op *protocol.Op, partitions []int32, tombstoneGapsTo []bridge.Position) (*Merged, error) {
	starts, err := svc.resumeHistory(ctx, op, partitions)
	if err != nil {
		return nil, err
	}
	for i := range starts {
		starts[i].tombstoneGapTo = tombstoneGapsTo[i]
	}
	c := &historyCollector{svc: svc, who: who, request: request, op: op, limit: mergePageBytes, maxBytes: mergePageBytes, isMerge: true}
	c.sharesFrames = !slices.ContainsFunc(starts, func(s timeStart) bool { return s.Replay.Verdict != bridge.FromCache })
	// A crowd uses all permits for fetches anyway, and reading concurrently would only take more memory.
	atOnce := svc.Limits.SessionReplays
	if svc.merges.Add(1) > int64(svc.Limits.Replays) {
		atOnce = 1
	}
	defer svc.merges.Add(-1)
	err = c.readAll(ctx, starts, atOnce)
	gaps := slices.DeleteFunc(c.gaps, func(gap Gap) bool { return gap.At.After(c.history.At[gap.Part].Position) })
	return &Merged{c.history, c.records, gaps}, err
}

// startHistory finds where a history begins in each partition.
func (svc *Service) startHistory(ctx context.Context, op *protocol.Op, view bridge.TopicView) ([]timeStart, protocol.Reach, *protocol.Error) {
	if op.StartTime.IsSet() {
		return svc.resolveTime(ctx, op, view)
	}
	view, oe := svc.resumeView(ctx, op)
	if oe != nil {
		return nil, protocol.Reach{}, oe
	}
	found, err := svc.resumeHistory(ctx, op, PartitionsOf(op, view))
	if err != nil {
		return nil, protocol.Reach{}, protocol.Unavailable("cannot look up the position to resume from now; try again", err)
	}
	return found, protocol.Reach{}, nil
}

// resumeHistory returns the starts after op.Resume. They are those of a subscription with that vector.
func (svc *Service) resumeHistory(ctx context.Context, op *protocol.Op, partitions []int32) ([]timeStart, error) {
	positions, err := svc.resolve(ctx, op, partitions)
	if err != nil {
		return nil, err
	}
	found := make([]timeStart, len(partitions))
	for i, client := range positions {
		bounds := svc.Cache.Log(op.Subject.Topic, partitions[i]).Bounds()
		if !client.given {
			client.how = bridge.Resolution{Verdict: bridge.FromCache, At: bounds.Base}
		}
		start := timeStart{partition: partitions[i], resolvedIn: client.epoch, skipsOlder: client.skipsOlder}
		start.After, start.Head, start.Replay = client.at, bounds.Head, client.how
		if client.how.Verdict == bridge.Lost || client.how.At.After(client.at) {
			start.After = client.how.At
		}
		if start.After.After(start.Head) { // The vector may be from a node whose cache is ahead of this one.
			start.Head = start.After
		}
		found[i] = start
	}
	return found, nil
}

// A historyCollector reads several partitions, and keeps the oldest records of all.
type historyCollector struct {
	svc      *Service
	who      rights.User
	request  *fetchqueue.Request
	op       *protocol.Op
	view     bridge.TopicView // It is zero for Merge, whose tombstones Locate has checked.
	limit    int
	maxBytes int
	// isMerge is set for Merge. It has its subscriber's limits instead of the permits for histories, with which a
	// crowd would be served in many passes.
	isMerge bool
	// sharesFrames is set if no partition waits for Kafka. Otherwise frames are copied, because they would keep the
	// cache's evicted memory alive meanwhile.
	sharesFrames bool

	mu      sync.Mutex // It guards the following fields and the op's warnings while partitions are read concurrently.
	history protocol.TimedHistory
	records []Record
	spare   []Record // The next partition reuses this memory of the previous one.
	gaps    []Gap
	cutAt   int64 // If history.More is set, this is the order of the first record that was dropped.

	collected int    // This is the size of all frames so far, also of those that were dropped.
	endLarge  func() // This releases the permit for a large history. It is nil without one.
}

// A Record is a record of a history.
type Record struct {
	Frame []byte
	// order is the highest timestamp of the partition so far, so that sorting by it keeps each partition's order.
	order  int64
	Part   int // This is the partition's index in the vector.
	Pos    bridge.Position
	before bridge.Position // A client that lacks the record continues from here.
}

// A partitionHistory is what has been collected of one partition.
type partitionHistory struct {
	records []Record
	size    int
	next    Record // This has the part, and the order so far.
	began   int64  // This is when its reading began, in Unix milliseconds.
}

func (c *historyCollector) readAll(ctx context.Context, found []timeStart, atOnce int) error {
	if !c.isMerge {
		endHistory, err := c.svc.timedHistories.Acquire(ctx, c.who, nil)
		if err != nil {
			return err
		}
		defer endHistory()
	}
	defer func() {
		if c.endLarge != nil {
			c.endLarge()
		}
	}()
	for _, start := range found {
		c.history.At = append(c.history.At, protocol.PartitionPosition{Partition: start.partition, Position: start.Head})
	}
	return waitctx.ForEach(ctx, len(found), atOnce, func(ctx context.Context, i int) error { return c.readPartition(ctx, i, found[i]) })
}

func (c *historyCollector) readPartition(ctx context.Context, part int, start timeStart) error {
	if start.Replay.Verdict == bridge.Lost {
		c.noteGap(part, cache.Gap{At: start.After, Reason: start.Replay.Reason})
	} else if start.skipsOlder {
		c.noteGap(part, cache.Gap{At: start.After, Reason: bridge.ReasonUnknownEpoch})
	}
	if !start.Head.After(start.Replay.At) || !start.Head.After(start.After) {
		return nil
	}
	if err := c.checkTombstones(ctx, part, &start); err != nil {
		return err
	}
	p := &partitionHistory{next: Record{Part: part}, began: time.Now().UnixMilli()}
	c.mu.Lock()
	p.records, c.spare = c.spare, nil
	c.mu.Unlock()
	log := c.svc.Cache.Log(c.op.Subject.Topic, start.partition)
	isCached := c.readCache(ctx, p, log, start.After, start.Head)
	if !isCached && start.Replay.Verdict == bridge.FromCache { // The records have just left the cache.
		return ErrNotYet
	}
	if !isCached {
		if err := c.read(ctx, p, log, start); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records = mergeRecords(c.records, p.records)
	c.trim()
	clear(p.records)
	c.spare = p.records[:0]
	return nil
}

// add collects a frame. It returns false if trim will certainly drop that record, and so all later ones.
func (c *historyCollector) add(p *partitionHistory, frame []byte, pos bridge.Position, timestamp int64) bool {
	if !c.sharesFrames {
		frame = bytes.Clone(frame)
	}
	p.next.Frame, p.next.Pos = frame, pos
	if timestamp > p.next.order && (timestamp <= p.began || time.Until(time.UnixMilli(timestamp)) <= maxClockAhead) {
		p.next.order = timestamp
	}
	// If the record is dropped, the next page need not search again for it from the previous match.
	p.next.before = bridge.Position{Epoch: pos.Epoch, Seqno: pos.Seqno - 1}
	p.records = append(p.records, p.next)
	p.size += len(frame)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collected += len(frame)
	isAfterCut := c.history.More && p.next.order > c.cutAt
	return !isAfterCut && !c.exceeds(len(p.records), p.size)
}

// expectedRecords estimates how many more records of a partition must be read to reach the limit, from how many of those
// so far have matched. A merge goes on after its limit.
func (c *historyCollector) expectedRecords(p *partitionHistory, read bridge.Offset) bridge.Offset {
	if c.isMerge {
		return math.MaxInt32
	}
	perMatch := max(1, read/bridge.Offset(len(p.records)+1))
	return bridge.Offset(c.limit+1-len(p.records)) * perMatch
}

// needsLargePermit reports whether nothing more may be collected before acquireLargePermit.
func (c *historyCollector) needsLargePermit() bool {
	return !c.isMerge && c.endLarge == nil && c.collected > largeHistoryBytes
}

func (c *historyCollector) acquireLargePermit(ctx context.Context) (err error) {
	if c.needsLargePermit() {
		c.endLarge, err = c.svc.largeHistories.Acquire(ctx, c.who, nil)
	}
	return err
}

// read collects a partition's records up to its head, or up to one that trim will certainly drop. It reads them from
// Kafka until it reaches the cache.
func (c *historyCollector) read(ctx context.Context, p *partitionHistory, log *cache.Log, start timeStart) error {
	reader := c.svc.NewLogReader(c.who, c.request, log, &c.op.Subject)
	defer reader.Close()
	reader.needs, reader.readAhead = c.expectedRecords(p, 0), min(maxReadAhead, c.limit+1)
	reader.InsertTombstones(start.tombstoneGapTo)
	reader.Seek(start.After, &start.Replay, start.resolvedIn)
	var frame []byte
	collect := func(batch bridge.Replayed) (bridge.Position, error) {
		// A subscription has been told of a gap that its position is past.
		if batch.Gap != "" && (!c.isMerge || batch.At.After(start.After)) {
			c.noteGap(p.next.Part, cache.Gap{At: batch.At, Reason: batch.Gap})
		}
		for _, r := range batch.Records {
			if r.Pos.After(start.Head) || !c.op.Subject.Matches(r.Key) {
				continue
			}
			frame = c.svc.Encoder.AppendMsg(frame[:0], reader.tp, r.Record, r.Pos, bridge.Position{}, false)
			if c.op.Filter != nil && !c.op.Filter.Test(wsframe.Payload(frame)) {
				continue
			}
			if !c.add(p, frame, r.Pos, r.Timestamp) || r.Pos == start.Head {
				return r.Pos, bridge.ErrStop
			}
			if c.needsLargePermit() {
				return r.Pos, ErrPaused
			}
		}
		if !start.Head.After(batch.At) {
			return batch.At, bridge.ErrStop
		}
		reader.expect(c.expectedRecords(p, reader.offset-start.Replay.Offset))
		if _, isCached := log.Seek(batch.At); isCached {
			return batch.At, ErrPaused
		}
		return batch.At, nil
	}
	for {
		if err := c.acquireLargePermit(ctx); err != nil {
			return err
		}
		err := reader.Read(ctx, collect)
		if errors.Is(err, ErrTombstoneGap) {
			c.noteGap(p.next.Part, cache.Gap{At: reader.at, Reason: bridge.ReasonEvicted})
			continue
		}
		if !errors.Is(err, ErrPaused) {
			return err
		}
		if c.readCache(ctx, p, log, reader.at, start.Head) {
			return nil
		}
	}
}

// readCache is like read, but uses only the cache. If that lacks any record after the position after and up to head, or
// if ctx ends, it collects nothing and returns false.
func (c *historyCollector) readCache(ctx context.Context, p *partitionHistory, log *cache.Log, after, head bridge.Position) bool {
	from, ok := log.Seek(after)
	bounds := log.Bounds()
	if !ok || head.After(bounds.Head) {
		return false
	}
	cpu := c.svc.cpu.Permit(sched.ShortRead, sched.User(c.who))
	defer cpu.Release()
	if cpu.Acquire(ctx) != nil {
		return false
	}
	gaps := log.Gaps(from)
	reader := history.Read(nil, &c.op.Subject, c.op.Filter, c.limit+1, []history.Part{{Log: log, Bounds: bounds, Found: true, From: from}})
	extended := *p
	for {
		if c.needsLargePermit() {
			cpu.Release()
			if c.acquireLargePermit(ctx) != nil {
				return false
			}
		}
		if c.op.Filter != nil || len(extended.records)%recordsPerYield == 0 {
			cpu.Yield()
		}
		frame, err := reader.Next()
		if err != nil || log.Bounds().Start > from { // The reader skips first records that were evicted meanwhile.
			return false
		}
		_, pos := reader.Position()
		if frame == nil {
			break
		}
		if !c.add(&extended, frame, pos, reader.Timestamp()) {
			gaps = slices.DeleteFunc(gaps, func(gap cache.Gap) bool { return gap.At.After(pos) })
			break
		}
	}
	for _, gap := range gaps {
		c.noteGap(p.next.Part, gap)
	}
	*p = extended
	c.history.At[p.next.Part].Position = bounds.Head
	return true
}

func (c *historyCollector) exceeds(count, size int) bool {
	return count > c.limit || count > 1 && size > c.maxBytes
}

// mergeRecords inserts the records of one more partition. Both slices are sorted by order, and then by part.
func mergeRecords(all, added []Record) []Record {
	i := len(all) - 1
	all = append(all, added...)
	for j := len(added) - 1; j >= 0; j-- {
		r, end := &added[j], i+1
		for i >= 0 && (all[i].order > r.order || all[i].order == r.order && all[i].Part > r.Part) {
			i--
		}
		copy(all[i+j+2:], all[i+1:end])
		all[i+j+1] = *r
	}
	return all
}

// trim drops the records that do not fit, and moves the vector back before them.
func (c *historyCollector) trim() {
	size := 0
	for i := range c.records {
		r := &c.records[i]
		size += len(r.Frame)
		isAfterCut := c.history.More && r.order > c.cutAt
		if !isAfterCut && !c.exceeds(i+1, size) {
			continue
		}
		if !isAfterCut {
			c.history.More, c.cutAt = true, r.order
		}
		for _, dropped := range slices.Backward(c.records[i:]) {
			c.history.At[dropped.Part].Position = dropped.before
		}
		c.records = slices.Delete(c.records, i, len(c.records))
		return
	}
}

// noteGap reports lost records. An array has no place for a gap, and their times are unknown.
func (c *historyCollector) noteGap(part int, gap cache.Gap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isMerge {
		c.gaps = append(c.gaps, Gap{gap, part})
		return
	}
	c.history.Reach.Complete, c.history.Reach.Limited = c.op.StartTime.Asked, gap.Reason
	c.op.Warnings.Add("Some records are missing (" + gap.Reason + "): subscribe with the same since or resume to see where.")
}
