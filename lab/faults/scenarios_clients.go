package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/lab/verify"
)

// clientScenarios are scenarios in which clients cause the trouble.
func clientScenarios() []Scenario {
	return []Scenario{
		{Name: "thrown-out", About: "5,000 subscribers lose their node at once and resume on another", Slice: true, Resume: 5 * time.Second,
			Load: func(o *verify.Options) {
				o.Crowd, o.Rate, o.PublishRate, o.Publishers = crowd, 40, 5, 1
				o.KeySubs, o.Roamers, o.SlowSubs, o.Histories = 2, -1, -1, -1
			}, Run: repeat(2, throwOut)},
		{Name: "slow-readers", About: "ten readers at 1 KB/s, with a cache too small for them, while a coordinator is killed",
			Silence: 3 * time.Second,
			Load:    func(o *verify.Options) { o.SlowSubs, o.SlowRate, o.Rate, o.State = 10, slowReader, 400, noState },
			Env:     []string{"TIDEWIRE_CACHE_BYTES=4MiB"}, Run: repeat(3, killOne(false)), Measure: slowness},
		{Name: "flood", About: "four clients publish as fast as they can without waiting for answers, while a coordinator is killed",
			Silence: 5 * time.Second, Load: fewReaders, Run: floodWhile(4, repeat(2, killOne(false)))},
	}
}

// throwOut kills the node to which the crowd is connected.
func throwOut(ctx context.Context, r *Rig) error {
	i, err := r.gathered(ctx, crowd)
	if err != nil {
		return err
	}
	r.Kill(i)
	if err := r.Sleep(ctx, 8*time.Second); err != nil {
		return err
	}
	// The node stays dead until all have resumed, because the late ones would return to it.
	err = eventually(ctx, func(context.Context) error {
		if n := r.Load.Counters(); n.NotSubscribed > 0 {
			return fmt.Errorf("%d of %d subscribers have not resumed", n.NotSubscribed, n.Subscribers)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return restart(ctx, r, false, i)
}

// crowd is how many subscribers lose their node at once. All start on the first node. They try
// only the first two nodes, so they move together: to the second node when the first dies, and
// back when the second dies.
const crowd = 5000

// gathered waits until one node has a crowd of this size, and returns the node. With fewer clients,
// the scenario would prove less than it claims.
func (r *Rig) gathered(ctx context.Context, crowd int64) (on int, err error) {
	var last []int64
	err = eventually(ctx, func(ctx context.Context) error {
		var clients []int64
		for i := range r.Nodes.Len() {
			s, err := r.Nodes.Status(ctx, i)
			if err != nil {
				return err
			}
			clients = append(clients, s.Connections)
		}
		on, last = slices.Index(clients, slices.Max(clients)), clients
		if clients[on] < crowd {
			return errors.New("too few")
		}
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("no node has %d clients; the nodes have %v: %w", crowd, last, err)
	}
	r.Note("the nodes have %v clients", last)
	return on, nil
}

// slowReader is how many bytes per second a slow reader reads.
const slowReader = 1024

// slowness measures how far behind the slow readers were when the load ended. If they were not
// behind, the run proves nothing.
func slowness(r *Rig, h verify.History) []Figure {
	end := r.Events[len(r.Events)-1].At // end of the load
	written := 0
	for _, w := range h.Written {
		if w.Outcome == verify.Committed && w.At <= end {
			written++
		}
	}
	var most int
	for _, s := range h.Subscribers {
		got := 0
		for i := range s.Events {
			if e := &s.Events[i]; e.Kind == verify.Msg && e.Time <= end {
				got++
			}
		}
		if s.Slow {
			most = max(most, got)
		}
	}
	f := Figure{Name: "records that the fastest slow reader had at the end of the load", Value: fmt.Sprintf("%d of %d", most, written)}
	if most > written/4 {
		f.Breach = "no slow reader"
	}
	return []Figure{f}
}
