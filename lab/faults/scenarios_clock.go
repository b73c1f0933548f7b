package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/lab/verify"
)

// clockScenarios change the clock of a node.
func clockScenarios() []Scenario {
	return []Scenario{
		{Name: "clock", About: "the clock of a coordinator is set an hour back, then an hour ahead; another node is killed meanwhile",
			Silence: 2 * time.Second, Clock: true, Env: []string{"TIDEWIRE_HEARTBEAT=2s"}, Run: setClocks, Measure: slowestPublish},
	}
}

// clockHolds is the time between changes of a clock. It is longer than all timeouts between nodes
// and clients.
const clockHolds = 15 * time.Second

func setClocks(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	from := r.Load.Now()
	for _, off := range []time.Duration{-time.Hour, 0, time.Hour, 0} {
		r.Note("set the clock of %s: %+v from the right time", r.Nodes.Name(i), off)
		if err := setClock(r.Nodes.List[i], off); err != nil {
			return err
		}
		if err := r.Sleep(ctx, clockHolds); err != nil {
			return err
		}
		if err := r.recovered(ctx); err != nil {
			return err
		}
		if err := r.acknowledges(ctx); err != nil {
			return err
		}
		if off == 0 {
			continue
		}
		other := (i + 1 + r.Rand.IntN(r.Nodes.Len()-1)) % r.Nodes.Len()
		r.Kill(other)
		if err := restart(ctx, r, false, other); err != nil {
			return err
		}
		if err := r.recovered(ctx); err != nil {
			return err
		}
	}
	r.Marks = append(r.Marks, Mark{"clock", from, r.Load.Now()})
	return nil
}

// publishTarget is how long a publish should take at most while a clock is wrong and a node is killed.
const publishTarget = 10 * time.Second

// slowestPublish measures the longest time until a publish was acknowledged, including its
// repetitions.
func slowestPublish(r *Rig, h verify.History) []Figure {
	var slowest time.Duration
	n, unacked := 0, 0
	for _, p := range h.Publishes {
		if len(p.Attempts) == 0 || p.Attempts[0].Sent < r.Marks[0].From || p.Attempts[0].Sent > r.Marks[0].To {
			continue
		}
		n++
		i := slices.IndexFunc(p.Attempts, func(a verify.Attempt) bool { return a.Outcome == verify.Acked })
		if i < 0 {
			unacked++
			continue
		}
		slowest = max(slowest, p.Attempts[i].Answered-p.Attempts[0].Sent)
	}
	f := timed("slowest publish while a clock was wrong", slowest, publishTarget)
	f.Value += fmt.Sprintf(" of %d", n)
	switch {
	case n == 0:
		f.Breach = "nothing was published"
	case unacked > 0:
		f.Breach = fmt.Sprintf("%d were never acknowledged", unacked)
	}
	return []Figure{f}
}
