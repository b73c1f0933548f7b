package past

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// A pass fetches a partition from Kafka for the readers that wait in its queue. It starts at the earliest of them and
// only moves forward. It hands each batch to all readers whose position that batch continues, and skips the records that
// nobody waits for. It ends when no reader waits ahead of it. A reader that it has passed takes the next pass.
//
// A partition has several passes at once, so that no reader waits much longer than its own records would take:
//   - Replays of very different lengths have separate passes, so short ones overtake long ones. A history with a
//     limit counts as long as it expects to be. Its pass ends with it if the other readers can wait for another pass,
//     because each further pass over the whole partition would take its share of the rate limit.
//   - Slow readers have separate passes. Each needs just one fetch before it pauses again, and would otherwise wait for
//     a whole pass of the others each time.
//
// Each fetch has the place of the oldest reader that waits for it, and long passes take turns (see fetchqueue).
//
// A pass itself goes through a batch for its readers. If it woke hundreds of goroutines for that,
// Raft and live records would queue behind them in Go's scheduler.
type pass struct {
	// Set once.
	isSlow bool          // whether it is for slow readers
	first  bridge.Offset // where it began

	// Guarded by sharedReads.mu, and changed only by run.
	at         bridge.Position // the next batch continues this position
	offset     bridge.Offset
	isFetching bool
	isForLimit bool               // The pass was started for a reader that stops before the cache, and others have not come to need it.
	fetches    int                // how many have begun since at last changed
	cancel     context.CancelFunc // ends the current call of Backend.Replay

	fetcher // It is owned by run.
}

const (
	// A reader waits for a pass behind it that has at most maxDetour times as many records left as the reader.
	maxDetour = 4
	// maxShortReplay is the most records that a pass may have left to count as short.
	maxShortReplay = 4096
	// After more than maxFetches at one position a pass is stuck, as in tiered storage that does not answer in time.
	maxFetches = 2
	// maxCostlyReaders is for how many readers with more than fewRecords a pass goes through one batch. The others pause,
	// and do that with permits of their own, so that they use more cores and delay no other reader.
	maxCostlyReaders = 16
)

var errNobodyWaits = errors.New("no reader waits for the next records")

// recordsLeft returns about how many records there are from an offset to the cache, and at least 1.
func (q *readQueue) recordsLeft(from bridge.Offset) bridge.Offset { return max(1, q.end-from) }

// needs returns about how many records a group has yet to go through.
func (q *readQueue) needs(g *readerGroup) bridge.Offset { return min(g.needs, q.recordsLeft(g.offset)) }

func (q *readQueue) isLong(g *readerGroup) bool { return q.needs(g) > maxShortReplay }

// isWorthWaiting reports whether a group should wait while a pass goes through so many records of no use to it.
func (q *readQueue) isWorthWaiting(g *readerGroup, records bridge.Offset) bool {
	return records/maxDetour <= q.needs(g)
}

// willReach reports whether the group is at the pass or ahead of it, and one of those that the pass is for.
func (p *pass) willReach(g *readerGroup) bool {
	q := p.queue
	return g.isSlow == p.isSlow && !p.at.After(g.at) && q.recordsLeft(p.offset)/maxDetour <= q.recordsLeft(g.offset)
}

// isAwaitedBy reports whether a group waits for this pass to reach it or to end, instead of starting another.
func (p *pass) isAwaitedBy(g *readerGroup) bool {
	q := p.queue
	if p.fetches > maxFetches {
		return p.at == g.at
	}
	if p.at.After(g.at) {
		if p.isForLimit && !q.stopsEarly(g) { // The passes of short histories could overlap each other without end.
			return false
		}
		// The group does not wait for passes that were far shorter, because those could follow each other without end.
		return g.isSlow == p.isSlow && q.recordsLeft(g.offset)/2 <= q.recordsLeft(p.first) && q.isWorthWaiting(g, q.recordsLeft(p.offset))
	}
	return p.at == g.at || p.willReach(g) && q.isWorthWaiting(g, g.offset-p.offset)
}

// stopsEarly reports whether a reader of the group expects to stop before the cache.
func (q *readQueue) stopsEarly(g *readerGroup) bool { return g.needs < q.recordsLeft(g.offset) }

// goesOnFor reports whether the pass should fetch for a group, which may be nil.
func (p *pass) goesOnFor(g *readerGroup) bool {
	q := p.queue
	if g == nil || !p.isForLimit || q.stopsEarly(g) {
		return g != nil
	}
	if slices.ContainsFunc(q.passes, func(other *pass) bool { return !other.isForLimit && other.isAwaitedBy(g) }) {
		return false
	}
	p.isForLimit = false
	return true
}

// passFor returns a pass for which a group waits, or nil.
func (q *readQueue) passFor(g *readerGroup) *pass {
	if i := slices.IndexFunc(q.passes, func(p *pass) bool { return p.isAwaitedBy(g) }); i >= 0 {
		return q.passes[i]
	}
	return nil
}

// hasPassBehind reports whether a reader would wait for a pass that has yet to reach it.
func (q *readQueue) hasPassBehind(r *LogReader) bool {
	g := &readerGroup{groupKey: r.place(), offset: r.offset, needs: r.needs}
	return slices.ContainsFunc(q.passes, func(p *pass) bool { return !p.at.After(r.at) && p.isAwaitedBy(g) })
}

// earliest returns the group with the lowest position among those that pass a test, or nil.
func (q *readQueue) earliest(test func(*readerGroup) bool) (first *readerGroup) {
	for _, g := range q.groups {
		if (first == nil || first.at.After(g.at)) && test(g) {
			first = g
		}
	}
	return first
}

// startPasses starts passes until each group has one to wait for.
func (q *readQueue) startPasses() {
	for {
		g := q.earliest(func(g *readerGroup) bool { return q.passFor(g) == nil })
		if g == nil {
			return
		}
		q.startPass(g)
	}
}

func (q *readQueue) startPass(g *readerGroup) {
	p := &pass{fetcher: q.newFetcher(g.first.who, wholeFetch), isSlow: g.isSlow, isForLimit: q.stopsEarly(g), first: g.offset, at: g.at, offset: g.offset}
	if q.reads.svc.Crew.TryGo(p.run) {
		q.passes = append(q.passes, p)
	} else {
		q.fail(g, context.Canceled)
	}
}

// cancelNeedlessFetches cancels the fetches whose readers have left, or have got their records from another pass.
func (q *readQueue) cancelNeedlessFetches() {
	for _, p := range q.passes {
		if p.isFetching && q.groups[groupKey{p.at, false}] == nil && q.groups[groupKey{p.at, true}] == nil {
			p.cancel()
		}
	}
}

func (p *pass) run() {
	svc := p.queue.reads.svc
	for {
		ctx, cancel := context.WithCancel(svc.Crew.Context)
		if !p.skipToReaders(cancel) {
			cancel()
			return
		}
		err := p.replay(ctx, p.offset, p.beforeFetch, p.emit)
		switch {
		case svc.Crew.Context.Err() != nil:
			p.fail(context.Canceled)
		case ctx.Err() != nil, errors.Is(err, errNobodyWaits):
		case err == nil:
			p.fail(ErrNotYet)
		default:
			p.fail(err)
		}
		cancel()
	}
}

// skipToReaders moves the pass to the next group that waits for it. If there is none, it ends the pass and returns false.
func (p *pass) skipToReaders(cancel context.CancelFunc) bool {
	q := p.queue
	q.reads.mu.Lock()
	defer q.reads.mu.Unlock()
	g := q.groups[groupKey{p.at, p.isSlow}]
	if g == nil {
		g = q.earliest(p.willReach)
	}
	if !p.goesOnFor(g) {
		g = nil
	}
	if g != nil {
		p.at, p.offset, p.isFetching, p.fetches, p.cancel = g.at, g.offset, true, 0, cancel
	} else {
		q.passes = slices.DeleteFunc(q.passes, func(other *pass) bool { return other == p })
	}
	q.startPasses()
	q.dropIfUnused()
	return g != nil
}

// beforeFetch prepares the next fetch, if a reader wants the next records.
func (p *pass) beforeFetch(context.Context) error {
	q := p.queue
	q.reads.mu.Lock()
	defer q.reads.mu.Unlock()
	defer q.startPasses()
	g := q.groups[groupKey{p.at, p.isSlow}]
	p.isFetching = p.goesOnFor(g)
	p.fetches++
	if !p.isFetching {
		return errNobodyWaits
	}
	p.setPriority(g.first.request, q.isLong(g))
	p.ticket.Assign(maps.Values(g.readers), q.isLong(g))
	return nil
}

// emit hands a batch to its readers.
func (p *pass) emit(fetched bridge.Replayed) error {
	q := p.queue
	if !fetched.At.After(p.at) {
		return nil
	}
	p.cpu.Yield()
	defer p.cpu.Release()
	batch := newSharedBatch(p.at, fetched)
	q.reads.mu.Lock()
	p.at, p.offset, p.isFetching = batch.At, max(p.offset, batch.offsetAfter(batch.At)), false
	p.fetches = 0
	if !fetched.LacksSchema { // The registry may have answered by the time that a later reader comes.
		q.addRecent(batch)
	}
	readers := q.takeReaders(batch)
	q.cancelNeedlessFetches()
	q.reads.mu.Unlock()
	p.serve(batch, readers)
	// One fetch may give several batches. The Backend must not wait with the rest for records that are yet to be committed.
	if _, isCached := q.log.Seek(batch.At); isCached {
		return errNobodyWaits
	}
	return nil
}

func (p *pass) serve(batch *sharedBatch, readers []*LogReader) {
	costly := 0
	for _, r := range readers {
		p.cpu.Yield()
		part := batch.partFor(r.subject, r.at)
		isCostly := len(part.Records) > fewRecords
		if isCostly {
			costly++
		}
		if isCostly && costly > maxCostlyReaders {
			r.pause(batch, r.at)
			p.queue.endServing(r, nil)
		} else {
			p.queue.endServing(r, r.take(batch, part))
		}
	}
}

// fail gives an error to the readers for which the pass was fetching. Those ahead of it may well be able to read theirs,
// unless the epoch has ended.
func (p *pass) fail(err error) {
	q := p.queue
	q.reads.mu.Lock()
	defer q.reads.mu.Unlock()
	for _, g := range q.groups {
		if g.at == p.at || errors.Is(err, errNewEpoch) {
			q.fail(g, err)
		}
	}
	q.cancelNeedlessFetches()
}
