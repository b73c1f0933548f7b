package past

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/limits"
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
//   - Readers that the index of keys leads have separate passes, with small fetches, so they never wait for a scan.
//
// A permit covers one fetch, so the passes of all partitions take turns.
//
// A pass itself goes through a batch for its readers. If it woke hundreds of goroutines for that,
// Raft and live records would queue behind them in Go's scheduler.
type pass struct {
	// Set once.
	queue *readQueue
	kind  readerKind
	first bridge.Offset // where it began

	// Guarded by sharedReads.mu, and changed only by run.
	at         bridge.Position // the next batch continues this position
	offset     bridge.Offset
	isFetching bool
	isForLimit bool               // The pass was started for a reader that stops before the cache, and others have not come to need it.
	fetches    int                // how many have begun since at last changed
	cancel     context.CancelFunc // ends the current call of Backend.Replay

	// Owned by run.
	pace       *limits.ReplayReader
	permits    []func() // these release the permits of the current fetch
	cpu        *sched.Permit
	size       int       // The fetches of the current call of Backend.Replay have this size.
	hasEmitted bool      // That call has given a batch.
	asked      time.Time // The current fetch began then.
}

const (
	// A reader waits for a pass behind it that has at most maxDetour times as many records left as the reader.
	maxDetour = 4
	// maxShortReplay is the most records that a pass may have left to count as short.
	maxShortReplay = 4096
	// maxShortFetch is the most bytes of a sparse fetch that counts as short, however far its readers have to go.
	maxShortFetch = 128 << 10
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

// isWorthWaiting reports whether a group should wait while a pass goes through so many records of no use to it.
func (q *readQueue) isWorthWaiting(g *readerGroup, records bridge.Offset) bool {
	return records/maxDetour <= q.needs(g)
}

// willReach reports whether the group is at the pass or ahead of it, and one of those that the pass is for.
func (p *pass) willReach(g *readerGroup) bool {
	q := p.queue
	return g.readerKind == p.kind && !p.at.After(g.at) && q.recordsLeft(p.offset)/maxDetour <= q.recordsLeft(g.offset)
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
		return g.readerKind == p.kind && q.recordsLeft(g.offset)/2 <= q.recordsLeft(p.first) && q.isWorthWaiting(g, q.recordsLeft(p.offset))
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

func (q *readQueue) hasPassFor(g *readerGroup) bool {
	return slices.ContainsFunc(q.passes, func(p *pass) bool { return p.isAwaitedBy(g) })
}

// hasPassAt reports whether a pass is about to fetch for a group. A reader that skips far may have got a new pass
// before its last one has moved on, and both would otherwise fetch all its further batches.
func (q *readQueue) hasPassAt(g *readerGroup) bool {
	return slices.ContainsFunc(q.passes, func(p *pass) bool { return p.at == g.at && p.kind == g.readerKind })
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
		g := q.earliest(func(g *readerGroup) bool { return !q.hasPassFor(g) })
		if g == nil {
			return
		}
		q.startPass(g)
	}
}

func (q *readQueue) startPass(g *readerGroup) {
	p := &pass{queue: q, kind: g.readerKind, isForLimit: q.stopsEarly(g), first: g.offset, at: g.at, offset: g.offset, cpu: q.reads.svc.permit(g.who, listPriority{})}
	if q.reads.svc.Crew.TryGo(p.run) {
		q.passes = append(q.passes, p)
	} else {
		q.fail(g, context.Canceled)
	}
}

// cancelNeedlessFetches cancels the fetches whose readers have left, or have got their records from another pass.
func (q *readQueue) cancelNeedlessFetches() {
	for _, p := range q.passes {
		isWanted := func(kind readerKind) bool { return q.groups[groupKey{p.at, kind}] != nil }
		if p.isFetching && !slices.ContainsFunc(readerKinds[:], isWanted) {
			p.cancel()
		}
	}
}

func (p *pass) run() {
	svc := p.queue.reads.svc
	p.pace = svc.replayPace.Reader(func() { svc.Limits.Reached(limits.ReplayBytes) })
	p.pace.IsSparse = p.kind.isSparse
	for {
		ctx, cancel := context.WithCancel(svc.Crew.Context)
		if !p.skipToReaders(cancel) {
			cancel()
			return
		}
		// The Backend fetches and decodes in one call, and only the decoding needs the CPU.
		err := svc.Backend.Replay(waitctx.OnResume(p.cpu.UntilWait(ctx), p.cpu.Yield), p.queue.tp, p.offset, p.size, p.beforeFetch, func(fetched bridge.Replayed) error {
			if ctx.Err() != nil { // The Backend has then not waited for schemas, so keys and values may be undecoded.
				return ctx.Err()
			}
			return p.emit(fetched)
		})
		p.endFetch()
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
	g := q.groups[groupKey{p.at, p.kind}]
	if g == nil {
		g = q.earliest(func(g *readerGroup) bool { return p.willReach(g) && !q.hasPassAt(g) })
	}
	if !p.goesOnFor(g) {
		g = nil
	}
	if g != nil {
		p.at, p.offset, p.isFetching, p.fetches, p.cancel = g.at, g.offset, true, 0, cancel
		p.size, p.hasEmitted = q.fetchSize(g), false
	} else {
		q.passes = slices.DeleteFunc(q.passes, func(other *pass) bool { return other == p })
	}
	q.startPasses()
	q.dropIfUnused()
	return g != nil
}

// beforeFetch waits for the permits and the rate limit, if a reader wants the next records.
func (p *pass) beforeFetch(ctx context.Context) error {
	q, reads, svc := p.queue, p.queue.reads, p.queue.reads.svc
	p.endFetch()
	reads.mu.Lock()
	g := q.groups[groupKey{p.at, p.kind}]
	if !p.goesOnFor(g) || p.kind.isSparse && p.hasEmitted { // Each sparse fetch has its own size, and so its own call.
		g = nil
	}
	p.isFetching = g != nil
	p.fetches++
	isLong := g != nil && q.needs(g) > maxShortReplay && (p.size == wholeFetch || p.size > maxShortFetch)
	q.startPasses()
	reads.mu.Unlock()
	if g == nil {
		return errNobodyWaits
	}
	p.cpu.Class, p.cpu.KeepsClass, p.cpu.Began = sched.ShortRead, true, mono.Now()
	if isLong {
		p.cpu.Class = sched.LongRead
		release, err := reads.longFetches.Acquire(ctx, g.who, svc.replayWaits)
		if err != nil {
			return err
		}
		p.permits = append(p.permits, release)
	}
	release, err := svc.replays.Acquire(ctx, g.who, svc.replayWaits)
	if err != nil {
		return err
	}
	p.permits = append(p.permits, release)
	err = p.pace.Before(ctx)
	p.asked = time.Now()
	return err
}

func (p *pass) endFetch() {
	p.cpu.Release()
	p.pace.End()
	for _, release := range p.permits {
		release()
	}
	p.permits = p.permits[:0]
}

// emit hands a batch to its readers.
func (p *pass) emit(fetched bridge.Replayed) error {
	q := p.queue
	took := time.Since(p.asked)
	p.pace.Read(replayedBytes(fetched))
	if p.kind.isSparse {
		q.reads.indexed.Add(int64(fetched.Fetched))
	} else {
		q.reads.scanned.Add(int64(fetched.Fetched))
	}
	if HeadEpoch(q.log) != q.epoch {
		return errNewEpoch
	}
	if !fetched.At.After(p.at) {
		return nil
	}
	p.cpu.Yield()
	defer p.cpu.Release()
	batch := newSharedBatch(p.at, fetched)
	batch.sharesFetch = p.hasEmitted && fetched.Fetched == 0
	q.reads.mu.Lock()
	q.costs.add(p.size, took, p.at, fetched)
	batch.maxGap, p.hasEmitted = q.maxGap(), true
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
