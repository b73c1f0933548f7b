package faults

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tidewire/tidewire/lab/verify"
)

// edgeScenarios start and stop edge nodes all the time.
func edgeScenarios() []Scenario {
	return []Scenario{
		{Name: "edges", About: "edges are killed, stopped and halted all the time, while 1,000 clients roam among all nodes", Edges: 12, Slice: true,
			Silence: 4 * time.Second, Load: roaming, Run: edgesWhile(nil)},
		{Name: "edges-voters", About: "the same, while voters are killed too, some before the last one is back", Edges: 12,
			Load: roaming, Run: edgesWhile(killSome)},
		{Name: "edges-wiped", About: "kill −9 of all voters at once, all disks lost, while edges live", Edges: 4, Run: repeat(2, wipeVoters)},
	}
}

// roaming is a load of 1,000 clients that each move to another node every 20 seconds. Two
// cores can handle it. It has no transactions, because on a slow machine they would stay open
// for seconds and delay the records after them.
func roaming(o *verify.Options) {
	o.Roamers, o.CutEvery, o.Rate, o.PublishRate, o.TxnRate = 1000, 20*time.Millisecond, 12, 4, -1
}

// edgesWhile stops and starts each edge node at random times. If f is not nil, it also repeats that
// step in the meantime.
func edgesWhile(f step) step {
	return func(ctx context.Context, r *Rig) error {
		end := r.Load.Now() + r.For
		errs := make([]error, r.Edges.Len()+1)
		var lives sync.WaitGroup
		for i := range r.Edges.Len() {
			rng := rand.New(rand.NewPCG(r.Rand.Uint64(), 0))
			lives.Go(func() { errs[i] = r.edgeLife(ctx, i, rng, end, f == nil) })
		}
		for f != nil && r.Load.Now() < end && errs[r.Edges.Len()] == nil {
			errs[r.Edges.Len()] = errors.Join(r.Pause(ctx, 0, 2*time.Second), f(ctx, r))
		}
		lives.Wait()
		return errors.Join(errors.Join(errs...), r.Edges.WaitReady(ctx), r.Sleep(ctx, time.Second))
	}
}

func wipeVoters(ctx context.Context, r *Rig) error {
	if err := killAll(true)(ctx, r); err != nil {
		return err
	}
	// Edge nodes restart with an empty state when all voters have lost their disks.
	return r.Edges.WaitReady(ctx)
}

// edgeLife stops and starts an edge node until the end. It may stop the node again before it is
// ready. If the voters stay up, the other nodes must deliver while this one is frozen.
func (r *Rig) edgeLife(ctx context.Context, i int, rng *rand.Rand, end time.Duration, votersStay bool) error {
	some := func(most time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(most))) }
	name := r.Edges.Name(i)
	for ready := true; ; {
		life := some(10 * time.Second)
		if r.Load.Now()+life > end {
			return nil
		}
		if err := r.Sleep(ctx, life); err != nil {
			return err
		}
		switch how := rng.IntN(3); {
		case how == 0:
			r.Note("SIGSTOP %s", name)
			r.Edges.Freeze(i)
			frozen := some(5 * time.Second)
			err := r.Sleep(ctx, frozen)
			if err == nil && votersStay && frozen > time.Second { // short stops must stay short
				err = r.recovered(ctx)
			}
			r.Note("SIGCONT %s", name)
			r.Edges.Thaw(i)
			if err != nil {
				return err
			}
			continue
		case how == 1 || !ready: // a node that has just started cannot handle signals yet
			r.Note("kill %s", name)
			r.Edges.Kill(i)
		default:
			r.Note("SIGTERM %s", name)
			if err := r.Edges.Stop(i); err != nil {
				return err
			}
		}
		if err := errors.Join(r.Sleep(ctx, some(3*time.Second)), r.Edges.Start(i)); err != nil {
			return err
		}
		if ready = rng.IntN(3) > 0; ready {
			if err := r.Edges.WaitReady(ctx, i); err != nil {
				return err
			}
		}
	}
}
