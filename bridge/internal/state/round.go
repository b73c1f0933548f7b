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

// A round is a table's work while its partitions and their logs stay the same.
type round struct {
	// Set once, before other goroutines use them.
	*table
	ctx    context.Context // ends with the round
	cancel func()          // ends the round and leaves the table intact; see also interrupt
	number uint64          // no other round on this node has it
	parts  []*partition    // the sources, indexed by partition number
	begun  time.Time
	grown  bool // it continues an intact round, with more partitions

	// Any goroutine may read the following. Each comment ends with those who write it.

	// took is the time.Duration from begun to the end of the build, and 0 before that. Written once by
	// the runner, in serve.
	took atomic.Int64
	// stale means that the table was stale at some time of this round's load or build: see gap.go. Set by
	// the runner in load, and by builders in addMissed.
	stale atomic.Bool
	// starts has for each partition the start of Kafka's log at the last look that the ledgers have reached.
	// The keys whose records are before it have expired. Written by the runner, in expire.
	starts []atomic.Int64
	// firsts has for each partition the start of Kafka's log at the last pull, to show the progress.
	// Written in pull, by builders and the writer.
	firsts []atomic.Int64
	// attached counts the partitions that have caught up, to show the progress. Written by builders, in
	// attach.
	attached atomic.Int32
	// currency is a currency. It stays unverified unless the table decides permissions. Written in vouch.
	currency atomic.Int32

	reports  logLimiter // limits the log lines about the build's progress
	warnings logLimiter
}

func newRound(ctx context.Context, t *table, parts []*partition) *round {
	r := &round{
		table:  t,
		number: t.svc.rounds.Add(1),
		parts:  parts,
		begun:  time.Now(),
		grown:  t.current.Load() != nil, // the last round was not detached
		starts: make([]atomic.Int64, len(parts)),
		firsts: make([]atomic.Int64, len(parts)),
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	return r
}

// join makes r the round of its table and its partitions. From then on a ledger that jumps ends it.
func (r *round) join() {
	if !r.grown {
		r.intact.Store(true)
	}
	r.current.Store(r)
	r.eachLocked(func(p *partition, locked replica.Locked) {
		p.round = r
		if !locked.Ledger().Started() {
			r.interrupt()
		}
		p.recent.keep(p.source == p)
	})
	if r.grown && !r.intact.Load() { // a ledger has jumped just now, and has interrupted only the last round
		r.cancel()
	}
	r.svc.Changed() // the topic may have grown since the partitions were counted
}

// run takes the round through its phases. It returns nil if the round was ended, else the error that
// keeps it from going on.
func (r *round) run() (err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer r.cancel()
	if r.grown {
		r.strays.Store(true) // keys now belong into other partitions than their old records are in
	} else {
		err = r.load()
	}
	if err == nil {
		wg.Go(r.write)
		wg.Go(func() { r.copy.runCommits(r.ctx) })
		err = r.build()
	}
	if err == nil {
		if r.decides {
			wg.Go(r.vouch)
		}
		r.watch()
	} else {
		r.intact.Store(false)
	}
	if r.ctx.Err() != nil {
		return nil
	}
	return err
}

// interrupt ends the round. The next one checks all that the table has against the ledgers, and
// readers must subscribe again. Any goroutine may call it, with any lock held.
func (r *round) interrupt() {
	r.intact.Store(false)
	r.cancel()
}

// isBuilt reports whether the build was completed. The round may have ended since.
func (r *round) isBuilt() bool { return r.took.Load() != 0 }

// next returns the first offset of a partition in Kafka that any of the indexes lacks.
func (r *round) next(p *partition) port.Offset {
	next := r.indexes[0].next(p)
	for _, x := range r.indexes[1:] {
		next = min(next, x.next(p))
	}
	return next
}

// eachLocked calls f with each partition of each index, with that partition's lock held.
func (r *round) eachLocked(f func(*partition, replica.Locked)) {
	for _, source := range r.parts {
		for _, x := range r.indexes {
			p := x.partitionOf(source)
			locked := p.Lock()
			f(p, locked)
			locked.Unlock()
		}
	}
}

// runBuilders calls f for all partitions in Kafka at the same time, and waits for them. The first
// error ends the context of the others, and is returned.
func (r *round) runBuilders(f func(ctx context.Context, p *partition) error) error {
	builders, ctx := errgroup.WithContext(r.ctx)
	for _, p := range r.parts {
		builders.Go(func() error { return f(ctx, p) })
	}
	return builders.Wait()
}
