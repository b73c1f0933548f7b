package faults

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/lab/verify"
)

// nodeScenarios kill, stop or freeze nodes.
func nodeScenarios() []Scenario {
	return []Scenario{
		{Name: "kill-coordinator", About: "kill −9 of a coordinator, which comes back with its disk", Slice: true, Silence: 2 * time.Second,
			Run: repeat(5, killOne(false))},
		{Name: "kill-wiped", About: "kill −9 of a coordinator, which comes back without its disk", Slice: true, Silence: 2 * time.Second,
			Run: repeat(4, killOne(true))},
		{Name: "kill-five", About: "kill −9 of two coordinators of five nodes at once", Nodes: 5, Silence: 5 * time.Second,
			Run: repeat(3, killTwo)},
		{Name: "sigterm", About: "SIGTERM of one node after the other: a rolling restart", Slice: true, Silence: 2 * time.Second,
			Run: rolling},
		{Name: "sigstop-1s", About: "SIGSTOP of a coordinator for 1 s", Slice: true, Silence: 4 * time.Second, Run: repeat(4, freeze(time.Second))},
		{Name: "sigstop-10s", About: "SIGSTOP of a coordinator for 10 s", Silence: 4 * time.Second, Run: repeat(2, freeze(10*time.Second))},
		{Name: "kill-all", About: "kill −9 of all nodes at once", Run: repeat(3, killAll(false))},
		{Name: "kill-all-wiped", About: "kill −9 of all nodes at once, all disks lost", Run: repeat(2, killAll(true))},
		{Name: "power-two", About: "two nodes lose power at once, and with it what they had not synced", Run: repeat(3, cutPower(2))},
		{Name: "power-all", About: "all nodes lose power at once, and with it what they had not synced", Run: repeat(3, cutPower(3))},
		{Name: "kill-random", About: "kill −9 of random nodes, some before the last one is back", Run: repeat(70, killSome)},
		{Name: "sigterm-five", About: "SIGTERM of two of five nodes at once", Nodes: 5, Silence: 4 * time.Second, Run: repeat(2, twoOfFive("SIGTERM"))},
		{Name: "sigstop-five", About: "SIGSTOP of two of five nodes at once for 5 s", Nodes: 5, Silence: 6 * time.Second, Run: repeat(2, twoOfFive("SIGSTOP"))},
		{Name: "sigterm-all", About: "SIGTERM of all nodes at once", Run: repeat(2, stopAll)},
		{Name: "away-long", About: "a node stays down while the others continue, and returns with its disk", Run: awayLong},
		{Name: "away-hour", About: "a node returns after as many records as the load writes in an hour",
			Load: fewReaders, Run: awayHour},
	}
}

// step is one round of a scenario.
type step func(ctx context.Context, r *Rig) error

// repeat runs a step n times with random pauses, or at most twice in a brief run.
func repeat(n int, f step) step {
	return func(ctx context.Context, r *Rig) error {
		if r.Brief {
			n = min(n, 2)
		}
		for range n {
			if err := r.Pause(ctx, 500*time.Millisecond, 2*time.Second); err != nil {
				return err
			}
			if err := f(ctx, r); err != nil {
				return err
			}
		}
		return r.Sleep(ctx, time.Second)
	}
}

func killOne(wiped bool) step {
	return func(ctx context.Context, r *Rig) error {
		i, err := r.Coordinator(ctx)
		if err != nil {
			return err
		}
		r.Kill(i)
		if err := r.Pause(ctx, 0, 3*time.Second); err != nil {
			return err
		}
		if err := r.recovered(ctx); err != nil {
			return err
		}
		return restart(ctx, r, wiped, i)
	}
}

func restart(ctx context.Context, r *Rig, wiped bool, nodes ...int) error {
	for _, i := range nodes {
		if wiped {
			if err := r.Nodes.Wipe(i); err != nil {
				return err
			}
		}
		r.Note("start %s", r.Nodes.Name(i))
		if err := r.Nodes.Start(i); err != nil {
			return err
		}
	}
	if err := r.Nodes.WaitReady(ctx); err != nil {
		return err
	}
	r.Note("all ready")
	return r.Nodes.Settled(ctx, r.Topic, r.Parts)
}

func killTwo(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	j := (i + 1 + r.Rand.IntN(r.Nodes.Len()-1)) % r.Nodes.Len()
	r.Note("kill %s and %s", r.Nodes.Name(i), r.Nodes.Name(j))
	r.Nodes.Kill(i)
	r.Nodes.Kill(j)
	if err := r.Pause(ctx, 0, 5*time.Second); err != nil {
		return err
	}
	if err := r.recovered(ctx); err != nil {
		return err
	}
	return restart(ctx, r, false, i, j)
}

func rolling(ctx context.Context, r *Rig) error {
	for _, i := range r.Some(r.Nodes.Len()) {
		if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
			return err
		}
		r.Note("SIGTERM %s", r.Nodes.Name(i))
		if err := r.Nodes.Stop(i); err != nil {
			return err
		}
		r.Note("%s has ended", r.Nodes.Name(i))
		if err := restart(ctx, r, false, i); err != nil {
			return err
		}
	}
	return r.Sleep(ctx, time.Second)
}

func freeze(d time.Duration) step {
	return func(ctx context.Context, r *Rig) error {
		i, err := r.Coordinator(ctx)
		if err != nil {
			return err
		}
		r.Note("SIGSTOP %s for %v", r.Nodes.Name(i), d)
		r.Nodes.Freeze(i)
		err = r.Sleep(ctx, d)
		if err == nil && d > time.Second { // a shorter stop is meant to end during the failover
			err = r.recovered(ctx)
		}
		r.Note("SIGCONT %s", r.Nodes.Name(i))
		r.Nodes.Thaw(i)
		if err != nil {
			return err
		}
		if err := r.Nodes.WaitReady(ctx); err != nil {
			return err
		}
		return r.Nodes.Settled(ctx, r.Topic, r.Parts)
	}
}

func killAll(wiped bool) step {
	return func(ctx context.Context, r *Rig) error {
		all := r.Some(r.Nodes.Len())
		if wiped { // the last commit of the consumer group may not include the newest epoch
			r.Load.Forgetting()
		}
		r.Note("kill all, in the order %v", all)
		for _, i := range all {
			r.Nodes.Kill(i)
		}
		if err := r.Pause(ctx, 0, 2*time.Second); err != nil {
			return err
		}
		return restart(ctx, r, wiped, all...)
	}
}

// killSome kills a node. Sometimes it kills another one before the first is ready again, so that
// there may be no majority for a moment.
func killSome(ctx context.Context, r *Rig) error {
	i := r.Rand.IntN(r.Nodes.Len())
	r.Kill(i)
	if err := r.Pause(ctx, 0, time.Second); err != nil {
		return err
	}
	wiped := r.Rand.IntN(5) == 0
	if wiped {
		r.Note("%s loses its disk", r.Nodes.Name(i))
		if err := r.Nodes.Wipe(i); err != nil {
			return err
		}
	}
	if err := r.Nodes.Start(i); err != nil {
		return err
	}
	// A wiped node counts as lost until it is back, and losing two at once is another scenario.
	if r.Rand.IntN(3) == 0 && !wiped {
		j := (i + 1) % r.Nodes.Len()
		if err := r.Pause(ctx, 0, time.Second); err != nil {
			return err
		}
		r.Kill(j)
		if err := r.Nodes.Start(j); err != nil {
			return err
		}
	}
	if err := r.Nodes.WaitReady(ctx); err != nil {
		return err
	}
	r.Note("all ready")
	return nil
}

// twoOfFive stops a coordinator and another node at the same time, and starts them again.
func twoOfFive(signal string) step {
	return func(ctx context.Context, r *Rig) error {
		i, err := r.Coordinator(ctx)
		if err != nil {
			return err
		}
		j := (i + 1 + r.Rand.IntN(r.Nodes.Len()-1)) % r.Nodes.Len()
		r.Note("%s %s and %s", signal, r.Nodes.Name(i), r.Nodes.Name(j))
		if signal == "SIGTERM" {
			if err := errors.Join(r.Nodes.Stop(i, j), r.Pause(ctx, 0, 2*time.Second)); err != nil {
				return err
			}
			if err := r.recovered(ctx); err != nil {
				return err
			}
			return restart(ctx, r, false, i, j)
		}
		r.Nodes.Freeze(i)
		r.Nodes.Freeze(j)
		err = errors.Join(r.Sleep(ctx, 5*time.Second), r.recovered(ctx))
		r.Note("SIGCONT")
		r.Nodes.Thaw(i)
		r.Nodes.Thaw(j)
		return errors.Join(err, r.Nodes.WaitReady(ctx), r.Nodes.Settled(ctx, r.Topic, r.Parts))
	}
}

func stopAll(ctx context.Context, r *Rig) error {
	all := r.Some(r.Nodes.Len())
	r.Note("SIGTERM all")
	if err := r.Nodes.Stop(all...); err != nil {
		return err
	}
	r.Note("all have ended")
	if err := r.Pause(ctx, 0, 2*time.Second); err != nil {
		return err
	}
	return restart(ctx, r, false, all...)
}

// fewReaders is for scenarios with so many records that every additional reader costs seconds.
func fewReaders(o *verify.Options) {
	o.KeySubs, o.Roamers, o.SlowSubs, o.Histories = 2, 1, -1, -1
}

// hour is how many records the load writes in an hour at its normal rate.
const hour = 200 * 3600

func awayHour(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	r.Kill(i)
	r.Note("write %d records", hour)
	for range 20 { // write in parts, so that Kafka and the nodes have time for other work
		if err := r.Load.Burst(ctx, hour/20, 0); err != nil {
			return err
		}
	}
	return errors.Join(restart(ctx, r, false, i), r.Sleep(ctx, 2*time.Second))
}

// calm keeps every core busy with other processes, and reports whether a leadership moves. A few
// moves only miss a target: if the machine lets a leader wait for long enough, the others are right
// to replace it.
func calm(d time.Duration) step {
	return func(ctx context.Context, r *Rig) error {
		if err := errors.Join(r.Nodes.Settled(ctx, r.Topic, r.Parts), r.Sleep(ctx, 5*time.Second)); err != nil {
			return err
		}
		before, err := r.Nodes.Terms(ctx)
		if err != nil {
			return err
		}
		stop, err := burn(r.Nodes.Dir, runtime.NumCPU(), d)
		if err != nil {
			return err
		}
		r.Note("%d processes take all time that they get, for %v", runtime.NumCPU(), d)
		err = r.Sleep(ctx, d)
		stop()
		if err != nil {
			return err
		}
		after, err := r.Nodes.Terms(ctx)
		if err != nil {
			return err
		}
		r.figures = append(r.figures, elections(before, after))
		return nil
	}
}

// mostElections is how many terms a group may begin in the ten minutes of calm. A busy machine
// explains some, but not one every ten seconds.
const mostElections = 60

// elections compares the terms of the groups before and after a time without faults.
func elections(before, after []bridge.Term) Figure {
	f := Figure{Name: "terms of the groups", Value: fmt.Sprintf("%v, then %v", before, after),
		Target: "no change", Missed: !slices.Equal(before, after)}
	for group := range min(len(before), len(after)) {
		if after[group] > before[group]+mostElections {
			f.Breach = fmt.Sprintf("group %d had more than %d elections", group, mostElections)
		}
	}
	return f
}

func awayLong(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	r.Kill(i)
	return errors.Join(r.Sleep(ctx, 45*time.Second), r.recovered(ctx), restart(ctx, r, false, i), r.Sleep(ctx, 2*time.Second))
}
