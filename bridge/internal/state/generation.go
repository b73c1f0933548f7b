package state

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// A generation is one incarnation of a table's work. It lasts as long as the topic keeps its number of partitions and
// no ledger jumps. The offsets that it gives to readers are valid only until it ends.
type generation struct {
	// These fields are set once, before other goroutines can use them.
	*table
	ctx        context.Context // ctx is cancelled when the generation ends.
	cancel     func()          // cancel ends the generation and leaves the table intact, unlike interrupt.
	number     uint64          // number is unique among all generations on this node.
	partitions []*partition    // partitions has the source partitions, indexed by partition number.
	startedAt  time.Time
	// afterGrowth means that the topic has gained partitions, and the previous generation's indexes are still valid.
	afterGrowth bool
	// fromScratch means that load must discard the indexes and the disk store.
	fromScratch bool

	// Any goroutine may read the following fields. Each comment says who writes the field.

	// buildDuration is the time.Duration from startedAt to the end of the build, and 0 until then. The runner writes it
	// once, in startServing.
	buildDuration atomic.Int64
	// mayHaveMissedTombstones means that the table lagged by more than delete.retention.ms at some time during this
	// generation's load or build. The runner sets it in load, and builders set it in addCatchUpBatch.
	mayHaveMissedTombstones atomic.Bool
	// logStarts has each partition's log start offset, from the last offset bounds that the ledgers have reached. Keys
	// whose records lie before it have expired. The runner writes it in expire.
	logStarts []atomic.Int64
	// isExpiryPending means that the build has found keys before the log start offsets, which are not removed yet. The
	// runner sets it in awaitCatchUp, and clears it in expire.
	isExpiryPending atomic.Bool
	// backfillStarts has each partition's log start offset as of its last backfill, for reporting progress. Builders
	// and the writer write it in backfill.
	backfillStarts []atomic.Int64
	// attached counts the partitions that have caught up, for reporting progress. Builders write it in attach.
	attached atomic.Int32
	// freshness says whether permissions can rely on the indexes. Only checkFreshness writes it, and only for
	// a permission table.
	freshness atomic.Int32
	// polled has the last offset bounds that Kafka has given to trackLag, which writes it.
	polled atomic.Pointer[offsetBounds]
	// lacksPartition means that the topic has a partition that this generation does not index. Written in
	// onRecordsOutsideGeneration.
	lacksPartition atomic.Bool

	progressLogs limiter.LogThrottle // progressLogs throttles the log lines about the build's progress.
	warnings     limiter.LogThrottle
}

func newGeneration(ctx context.Context, t *table, partitions []*partition) *generation {
	g := &generation{
		table:      t,
		number:     t.svc.generations.Add(1),
		partitions: partitions,
		startedAt:  time.Now(),
		// The previous generation was not detached, so it has ended only because the topic grew.
		afterGrowth:    t.current.Load() != nil,
		logStarts:      make([]atomic.Int64, len(partitions)),
		backfillStarts: make([]atomic.Int64, len(partitions)),
	}
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

// activate makes g the current generation of its table and its partitions. From then on, a ledger that jumps ends it.
func (g *generation) activate() {
	if !g.afterGrowth {
		g.fromScratch = g.validity.reset() == mustRebuild
		at, hasReappeared := g.newReappearance()
		if hasReappeared {
			g.log.Info().Msg("Kafka did not know the topic for a while, and it may have been created again: reading it from Kafka again")
			g.reappearedAt.Store(&at)
			g.fromScratch = true
		}
	}
	g.current.Store(g)
	g.eachLocked(func(p *partition, locked replica.Locked) {
		p.generation = g
		if !locked.Ledger().Started() {
			g.interrupt()
		}
		p.recent.setNeeded(p.source == p)
	})
	if g.afterGrowth && g.validity.load() != indexesIntact { // A ledger has jumped just now, and interrupted only the previous generation.
		g.cancel()
	}
	g.svc.Changed() // The topic may have grown since its partitions were counted.
}

// run takes the generation through its phases: load, build and watch. It returns nil if the generation was cancelled or
// interrupted, and else the error that stopped it.
func (g *generation) run() (err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer g.cancel()
	if g.afterGrowth {
		// With more partitions, keys hash to other partitions than the ones that have their old records.
		g.mispartitioned.Store(true)
	} else {
		err = g.load()
	}
	if err == nil {
		wg.Go(g.runWriter)
		wg.Go(func() { g.store.runCommits(g.ctx) })
		err = g.build()
	}
	if err == nil {
		if g.isPermissionTable {
			wg.Go(g.checkFreshness)
		}
		reached := make(chan *offsetBounds, 1)
		wg.Go(func() { g.trackLag(reached) })
		g.watch(reached)
	} else {
		g.validity.degrade(mustValidate)
	}
	if g.ctx.Err() != nil {
		return nil
	}
	return err
}

// interrupt ends the generation and marks the table as not intact. The next generation validates the indexes and the
// disk store against the ledgers, and connected readers must subscribe again. Any goroutine may call it, with any lock
// held.
func (g *generation) interrupt() {
	g.validity.degrade(mustValidate)
	g.cancel()
	g.invalidatePermissions() // The indexes miss the next records, so permissions must end before those are delivered.
}

// isBuilt reports whether the build has completed. The generation may have ended since.
func (g *generation) isBuilt() bool { return g.buildDuration.Load() != 0 }

// nextOffset returns the first Kafka offset of a partition that at least one of the indexes has not seen.
func (g *generation) nextOffset(p *partition) port.Offset {
	next := g.indexes[0].nextOffset(p)
	for _, x := range g.indexes[1:] {
		next = min(next, x.nextOffset(p))
	}
	return next
}

// eachLocked calls f for each source partition and each mapped partition of the table, with that partition's lock held.
func (g *generation) eachLocked(f func(*partition, replica.Locked)) {
	for _, source := range g.partitions {
		for _, x := range g.indexes {
			p := x.partitionOf(source)
			locked := p.Lock()
			f(p, locked)
			locked.Unlock()
		}
	}
}

// runBuilders calls f concurrently for all source partitions, and waits for the calls to return. It returns the first
// error, which also cancels the other calls.
func (g *generation) runBuilders(f func(ctx context.Context, p *partition) error) error {
	builders, ctx := errgroup.WithContext(g.ctx)
	for _, p := range g.partitions {
		builders.Go(func() error { return f(ctx, p) })
	}
	return builders.Wait()
}
