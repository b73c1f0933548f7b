package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/verify"
)

// speedScenarios measure how long subscribers wait for a record after a coordinator has died, while
// their own node is up. The load is 500 records per second with few clients, so that it needs
// little of the machine. They also show whether a living node counts as dead. They run last, because
// they need the whole machine.
func speedScenarios() []Scenario {
	light := func(o *verify.Options) {
		o.Rate, o.PublishRate, o.Publishers, o.KeySubs = 500, 10, 2, 3
		o.Roamers, o.SlowSubs, o.Histories, o.CutEvery = -1, -1, -1, -1
		o.State = noState // brokers that compact all the time fill two cores
	}
	return []Scenario{
		{Name: "speed-kill", About: "kill −9 of a coordinator, 50 times, at 500 records/s", Load: light,
			Run: rounds(50, "kill −9", func(ctx context.Context, r *Rig, i int) error {
				r.Nodes.Kill(i)
				return nil
			}), Measure: silencesOf("kill −9", goal{median: 200 * time.Millisecond, worst: 500 * time.Millisecond})},
		{Name: "speed-sigterm", About: "SIGTERM of a coordinator, 15 times, at 500 records/s", Load: light,
			Run:     rounds(15, "SIGTERM", func(_ context.Context, r *Rig, i int) error { return r.Nodes.Stop(i) }),
			Measure: silencesOf("SIGTERM", goal{worst: 100 * time.Millisecond})},
		{Name: "speed-sigstop", About: "SIGSTOP of a coordinator for 4 s, 10 times, at 500 records/s", Load: light,
			Run: rounds(10, "SIGSTOP", func(ctx context.Context, r *Rig, i int) error {
				r.Nodes.Freeze(i)
				err := errors.Join(r.Sleep(ctx, 4*time.Second), r.recovered(ctx))
				r.Nodes.Thaw(i)
				return err
			}), Measure: silencesOf("SIGSTOP", goal{worst: 2 * time.Second})},
		{Name: "calm", About: "ten minutes with every core taken: no leader should change", Run: calm(10 * time.Minute)},
	}
}

// afterwards is how long after an event a silence still counts as its effect.
const afterwards = 3 * time.Second

// rounds stops a coordinator n times and starts it again. Before each round it waits until
// leaderships are in their normal places. It marks the time of the stop with kind, and that of the
// return with "back".
func rounds(n int, kind string, take func(ctx context.Context, r *Rig, i int) error) step {
	return func(ctx context.Context, r *Rig) error {
		for range n {
			if err := r.Pause(ctx, time.Second, 1500*time.Millisecond); err != nil {
				return err
			}
			i, err := r.Coordinator(ctx)
			if err != nil {
				return err
			}
			r.Note("%s %s", kind, r.Nodes.Name(i))
			from := r.Load.Now()
			if err := take(ctx, r, i); err != nil {
				return err
			}
			if err := r.Sleep(ctx, max(0, afterwards-(r.Load.Now()-from))); err != nil {
				return err
			}
			if err := r.recovered(ctx); err != nil {
				return err
			}
			back := r.Load.Now()
			r.Marks = append(r.Marks, Mark{kind, from, back})
			if err := r.Nodes.Start(i); err != nil {
				return err
			}
			if err := r.Nodes.WaitReady(ctx); err != nil {
				return err
			}
			if err := r.Nodes.Settled(ctx, r.Topic, r.Parts); err != nil {
				return err
			}
			r.Marks = append(r.Marks, Mark{"back", back, r.Load.Now()})
		}
		return r.Sleep(ctx, time.Second)
	}
}

// goal has the targets for how long subscribers on living nodes wait. Zero: no target.
type goal struct{ median, worst time.Duration }

// silencesOf returns figures of the longest silence in each mark of a kind, compared with the goal,
// and of those while the node returns.
func silencesOf(kind string, g goal) func(r *Rig, h verify.History) []Figure {
	return func(r *Rig, h verify.History) []Figure {
		all := verify.Silences(h, 0, h.End)
		return []Figure{
			g.figure("longest silence after "+kind, longestIn(all, r.Marks, kind)),
			goal{}.figure("longest silence while the node comes back and leaderships return", longestIn(all, r.Marks, "back")),
		}
	}
}

// longestIn returns the longest silence in each mark of a kind, the shortest first.
func longestIn(all []verify.Silence, marks []Mark, kind string) (longest []time.Duration) {
	for _, m := range marks {
		if m.Kind != kind {
			continue
		}
		var l time.Duration
		for _, s := range all {
			// A silence belongs to the mark in which it starts. It may start slightly earlier, with
			// a record that was sent just before.
			if s.From >= m.From-50*time.Millisecond && s.From < m.To && s.From+s.For > m.From {
				l = max(l, s.For)
			}
		}
		longest = append(longest, l)
	}
	slices.Sort(longest)
	return longest
}

// figure returns the median and the longest of some silences, and compares them with the goal.
// Without any silences nothing was measured, which is a breach.
func (g goal) figure(name string, of []time.Duration) Figure {
	f := Figure{Name: name, Value: "none"}
	if len(of) == 0 {
		f.Breach = "nothing was measured"
		return f
	}
	median, worst := of[len(of)/2], of[len(of)-1]
	f.Value = fmt.Sprintf("median %v, 90%% %v, worst %v of %d", ms(median), ms(of[len(of)*9/10]), ms(worst), len(of))
	var targets []string
	if g.median > 0 {
		targets = append(targets, fmt.Sprintf("median %v", g.median))
		f.Missed = median > g.median
	}
	if g.worst > 0 {
		targets = append(targets, fmt.Sprintf("worst %v", g.worst))
		f.Missed = f.Missed || worst > g.worst
	}
	f.Target = strings.Join(targets, ", ")
	return f
}
