package state

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// A generation is a table's work while its partitions and their logs stay the same.
type generation struct {
	// Set once, before other goroutines use them.
	*table
	ctx         context.Context // ends with the round
	cancel      func()          // ends the round and leaves the table intact; see also interrupt
	number      uint64          // no other round on this node has it
	partitions  []*partition    // the sources, indexed by partition number
	startedAt   time.Time
	afterGrowth bool // it continues an intact round, with more partitions

	// Any goroutine may read the following. Each comment ends with those who write it.

	// buildDuration is the time.Duration from begun to the end of the build, and 0 before that. Written once by
	// the runner, in serve.
	buildDuration atomic.Int64
	// stale means that the table was stale at some time of this round's load or build: see gap.go. Set by
	// the runner in load, and by builders in addMissed.
	stale atomic.Bool
	// logStarts has for each partition the start of Kafka's log at the last look that the ledgers have reached.
	// The keys whose records are before it have expired. Written by the runner, in expire.
	logStarts []atomic.Int64
	// backfillStarts has for each partition the start of Kafka's log at the last pull, to show the progress.
	// Written in pull, by builders and the writer.
	backfillStarts []atomic.Int64
	// attached counts the partitions that have caught up, to show the progress. Written by builders, in
	// attach.
	attached atomic.Int32
	// currency is a currency. It stays unverified unless the table decides permissions. Written in vouch.
	currency atomic.Int32

	progressLogs logLimiter // limits the log lines about the build's progress
	warnings     logLimiter
}

func newGeneration(ctx context.Context, t *table, partitions []*partition) *generation {
	g := &generation{
		table:          t,
		number:         t.svc.generations.Add(1),
		partitions:     partitions,
		startedAt:      time.Now(),
		afterGrowth:    t.current.Load() != nil, // the last round was not detached
		logStarts:      make([]atomic.Int64, len(partitions)),
		backfillStarts: make([]atomic.Int64, len(partitions)),
	}
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

// activate makes r the round of its table and its partitions. From then on a ledger that jumps ends it.
func (g *generation) activate() {
	if !g.afterGrowth {
		g.intact.Store(true)
	}
	g.current.Store(g)
	g.eachLocked(func(p *partition, locked replica.Locked) {
		p.generation = g
		if !locked.Ledger().Started() {
			g.interrupt()
		}
		p.recent.setNeeded(p.source == p)
	})
	if g.afterGrowth && !g.intact.Load() { // a ledger has jumped just now, and has interrupted only the last round
		g.cancel()
	}
	g.svc.Changed() // the topic may have grown since the partitions were counted
}

// run takes the round through its phases. It returns nil if the round was ended, else the error that
// keeps it from going on.
func (g *generation) run() (err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer g.cancel()
	if g.afterGrowth {
		g.mispartitioned.Store(true) // keys now belong into other partitions than their old records are in
	} else {
		err = g.load()
	}
	if err == nil {
		wg.Go(g.runWriter)
		wg.Go(func() { g.store.runCommits(g.ctx) })
		err = g.build()
	}
	if err == nil {
		if g.decides {
			wg.Go(g.vouch)
		}
		g.watch()
	} else {
		g.intact.Store(false)
	}
	if g.ctx.Err() != nil {
		return nil
	}
	return err
}

// interrupt ends the round. The next one checks all that the table has against the ledgers, and
// readers must subscribe again. Any goroutine may call it, with any lock held.
func (g *generation) interrupt() {
	g.intact.Store(false)
	g.cancel()
}

// isBuilt reports whether the build was completed. The round may have ended since.
func (g *generation) isBuilt() bool { return g.buildDuration.Load() != 0 }

// nextOffset returns the first offset of a partition in Kafka that any of the indexes lacks.
func (g *generation) nextOffset(p *partition) port.Offset {
	next := g.indexes[0].nextOffset(p)
	for _, x := range g.indexes[1:] {
		next = min(next, x.nextOffset(p))
	}
	return next
}

// eachLocked calls f with each partition of each index, with that partition's lock held.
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

// runBuilders calls f for all partitions in Kafka at the same time, and waits for them. The first
// error ends the context of the others, and is returned.
func (g *generation) runBuilders(f func(ctx context.Context, p *partition) error) error {
	builders, ctx := errgroup.WithContext(g.ctx)
	for _, p := range g.partitions {
		builders.Go(func() error { return f(ctx, p) })
	}
	return builders.Wait()
}
