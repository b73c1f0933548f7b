package past

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
)

// A keyTail reads a key's records in one partition backwards, in steps: from the cache, and then from Kafka at the
// offsets that the index of keys names. Each step reads forwards, so it counts only once it is complete.
type keyTail struct {
	search  *keySearch
	log     *cache.Log
	epoch   bridge.Epoch // See HeadEpoch.
	isOther bool         // See Service.otherPartitions.

	end     bridge.Position // The search has begun here.
	start   bridge.Position // The records that it has taken are after this position.
	from    bridge.Position // The key has no records after this position but those, and the ones in records.
	records []foundRecord   // The oldest is first.
	gaps    []cache.Gap

	step      int  // The last step has asked for so many candidates.
	hasMissed bool // Some of them had no record, so the next step asks for more than the search needs.
	frameSize int  // This is the average of the frames that were fetched last, or 0.

	isStopped     bool // The tail will load no more records. limited says why, unless there are none.
	limited       string
	needsMaxSince bool
}

type foundRecord struct {
	pos       bridge.Position
	timestamp int64
	frame     []byte // It is nil unless the search keeps frames.
}

// maxFirstStep limits a tail's first step. That ignores the search's limits, so that each request advances its vector.
const maxFirstStep = 64

var (
	errSearchEnds = errors.New("the search has used up its fetches or its time")
	errLongStep   = errors.New("the frames of the step take too much memory")
)

func (t *keyTail) moveTo(end bridge.Position) { t.end, t.start, t.from = end, end, end }

func (t *keyTail) last() *foundRecord { return &t.records[len(t.records)-1] }

// isNewerThan compares the newest records of two tails. It orders equal timestamps by partition, as Merge does.
func (t *keyTail) isNewerThan(other *keyTail) bool {
	return cmp.Or(cmp.Compare(t.last().timestamp, other.last().timestamp), cmp.Compare(t.log.Partition(), other.log.Partition())) > 0
}

func (t *keyTail) needsRecords() bool { return len(t.records) == 0 && !t.isStopped }

func (t *keyTail) stop(limited string) { t.isStopped, t.limited = true, limited }

// isPostponed reports whether a later request can go on where the tail has stopped.
func (t *keyTail) isPostponed() bool {
	return t.limited == port.LastBackfilling || t.limited == port.LastFetches
}

func (t *keyTail) mayHaveMore() bool { return len(t.records) > 0 || !t.isStopped || t.isPostponed() }

// mayLackRecords reports whether the tail has met a limit or a gap.
func (t *keyTail) mayLackRecords() bool { return t.limited != "" || t.passedGap() != "" }

// cursor returns the position up to which the key's records have not been taken.
func (t *keyTail) cursor() bridge.Position {
	if len(t.records) > 0 {
		return t.last().pos
	}
	return t.from
}

// passedGap returns the reason of a gap that the next page will not have, if there is one.
func (t *keyTail) passedGap() string {
	for _, gap := range t.gaps {
		if gap.At.After(t.cursor()) || t.isStopped && len(t.records) == 0 {
			return gap.Reason
		}
	}
	return ""
}

func (t *keyTail) tp() bridge.TopicPartition {
	return bridge.TopicPartition{Topic: t.log.Topic(), Partition: t.log.Partition()}
}

// checkEnd waits until the node has reached a client's position, and stops if that no longer says which records precede
// it. Backend.Earlier checks the positions before the cache.
func (t *keyTail) checkEnd(ctx context.Context) error {
	if _, isCached := t.log.Seek(t.end); !isCached {
		return nil
	}
	how, err := t.search.svc.Backend.Resolve(ctx, t.tp(), t.end)
	if slices.Contains([]string{bridge.ReasonUnknownEpoch, bridge.ReasonSeek, bridge.ReasonFailover}, how.Reason) {
		t.stop(how.Reason)
	}
	return err
}

// share returns how many records the search probably needs of this tail.
func (t *keyTail) share() int {
	s := t.search
	missing, peers := s.op.Last-s.taken, len(s.tails)-s.others
	if t.isOther {
		peers = s.others
	}
	return min(missing, missing/peers+2)
}

// loadCached makes a step in the cache. If it finds no record, from is then at or before the cache's start.
func (t *keyTail) loadCached() {
	s := t.search
	index, isCached := t.log.Seek(t.from)
	if !isCached {
		return
	}
	upTo, wanted, base := t.from, t.share(), t.log.Bounds().Base
	items := t.log.OlderKey(index, s.op.Subject.Key, wanted)
	// The items are complete after the later base: a fill may have lowered it meanwhile, and an eviction raised it.
	base = base.Max(t.log.Bounds().Base)
	if t.from.After(base) {
		t.from = base
	}
	if len(items) == wanted || len(items) > 0 && !items[0].Pos.After(t.from) {
		t.from = before(items[0].Pos)
	}
	for _, item := range slices.Backward(items) {
		r := foundRecord{pos: item.Pos, timestamp: item.Timestamp}
		if s.keepsFrames {
			chunk := t.log.ReadAll(item.Index, 1)
			if chunk.Count() == 0 { // The record has just left the cache.
				t.from = item.Pos
				break
			}
			r.frame = chunk.Item(0).Frame
		}
		t.records = append(t.records, r)
	}
	slices.Reverse(t.records)
	for _, gap := range t.log.Gaps(0) {
		if gap.At.After(t.from) && !gap.At.After(upTo) {
			t.gaps = append(t.gaps, gap)
		}
	}
}

// loadStored makes steps before the cache until the tail has a record or stops.
func (t *keyTail) loadStored(ctx context.Context) error {
	for t.needsRecords() {
		err := t.nextStep(ctx)
		if errors.Is(err, errSearchEnds) {
			t.stop(port.LastFetches)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (t *keyTail) nextStep(ctx context.Context) (err error) {
	s := t.search
	isFirst, n := t.step == 0, min(t.share(), maxFirstStep)
	if !isFirst {
		if s.fetchesLeft.Load() <= 0 {
			return errSearchEnds
		}
		n = min(2*t.step, port.MaxNewest)
		if !t.hasMissed {
			n = min(n, s.op.Last-s.taken)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, s.asked.Add(s.request.Waited()+searchTime), errSearchEnds)
		defer cancel()
		defer func() {
			if err != nil && errors.Is(context.Cause(ctx), errSearchEnds) {
				err = errSearchEnds
			}
		}()
	}
	endLookup, err := s.svc.lookups.Acquire(ctx, s.who, nil)
	if err != nil {
		return err
	}
	found, err := s.svc.Backend.Earlier(ctx, t.tp(), s.op.Subject.Key, t.from, n)
	endLookup()
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return err
	}
	if found.Gap != "" {
		t.gaps = append(t.gaps, cache.Gap{At: found.AtEnd, Reason: found.Gap})
	}
	if len(found.List) > 0 {
		if err := s.request.Await(ctx, func(ctx context.Context) error { return t.fetch(ctx, &found, isFirst) }); err != nil {
			return err
		}
	}
	if found.From != t.from {
		t.from, t.step = found.From, n
	}
	t.isStopped, t.limited, t.needsMaxSince = found.Stops, found.Limited, found.NeedsMaxSince
	return nil
}

// fetch reads a step's candidates. If their frames take too much memory, it shortens the step to the newest that fit.
// What it has read in vain is then still among the recent fetches.
func (t *keyTail) fetch(ctx context.Context, step *port.Earlier, isFirst bool) error {
	s := t.search
	reader := s.svc.NewLogReader(s.who, s.request, t.log, &s.op.Subject)
	defer reader.Close()
	for fits := len(step.List); ; fits = fits * 3 / 4 {
		if t.frameSize > 0 {
			fits = min(fits, s.roomOfTail()/t.frameSize)
		}
		if dropped := len(step.List) - max(1, fits); dropped > 0 {
			step.List = step.List[dropped:]
			step.From, step.Stops, step.Limited = step.List[0].Before, false, ""
			s.needsLargePermit.Store(true)
		}
		if err := t.read(ctx, reader, step, isFirst); !errors.Is(err, errLongStep) {
			return err
		}
	}
}

func (t *keyTail) read(ctx context.Context, reader *LogReader, step *port.Earlier, isFirst bool) error {
	s, first := t.search, step.List[0]
	reader.needs = step.List[len(step.List)-1].Offset - first.Offset + 1
	if t.hasMissed { // Compaction has probably removed most candidates, and one fetch for each would end the search.
		reader.maxGap = wholeFetchBytes
	}
	reader.Seek(first.Before, &bridge.Resolution{Offset: first.Offset}, t.epoch)
	reader.ahead = step.Candidates
	var records []foundRecord
	var gaps []cache.Gap
	size, room := 0, s.roomOfTail()
	countFetches := func() (isOver bool) {
		left := s.fetchesLeft.Add(int64(-reader.fetches))
		reader.fetches = 0
		if !isFirst {
			reader.readAhead = min(maxReadAhead, max(1, int(left)))
		}
		return left <= 0 && !isFirst
	}
	countFetches()
	err := reader.Read(ctx, func(batch bridge.Replayed) (bridge.Position, error) {
		isOver := countFetches()
		if batch.Gap != "" {
			gaps = append(gaps, cache.Gap{At: batch.At, Reason: batch.Gap})
		}
		for _, r := range batch.Records {
			if r.Pos.After(step.AtEnd) || !s.op.Subject.Matches(r.Key) {
				continue
			}
			found := foundRecord{pos: r.Pos, timestamp: r.Timestamp}
			if s.keepsFrames {
				found.frame = s.svc.Encoder.AppendMsg(nil, reader.tp, r.Record, r.Pos, bridge.Position{}, false)
			}
			records, size = append(records, found), size+len(found.frame)
			t.frameSize = size / len(records)
			if size > room && len(step.List) > 1 {
				return batch.At, errLongStep
			}
		}
		switch {
		case !step.AtEnd.After(batch.At):
			return batch.At, bridge.ErrStop
		case isOver:
			return batch.At, errSearchEnds
		}
		return batch.At, nil
	})
	if err == nil {
		t.records, t.gaps, t.hasMissed = records, append(t.gaps, gaps...), len(records) < len(step.List)
	}
	return err
}
