package faults

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// changeScenarios are changes that people make to a healthy cluster.
func changeScenarios() []Scenario {
	return []Scenario{
		{Name: "upgrade", About: "the last release is replaced node by node, and one is killed while both are at work; then edges are added and restarted",
			Slice: true, Silence: 4 * time.Second, Old: true, Edges: 2, Run: upgrade},
		{Name: "upgrade-oldest", About: "the same upgrade from the first release, 0.1.0",
			Silence: 4 * time.Second, Old: true, Oldest: true, Edges: 2, Run: upgrade},
		{Name: "rollback", About: "the last release is replaced node by node, and then brought back in the same way",
			Silence: 4 * time.Second, Old: true, Run: rollback},
		{Name: "new-settings", About: "one node after the other is restarted with another cache and another heartbeat", Slice: true, Silence: 2 * time.Second,
			Run: newSettings},
	}
}

func newSettings(ctx context.Context, r *Rig) error {
	const cache = 96 << 20
	for _, i := range r.Some(r.Nodes.Len()) {
		if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
			return err
		}
		n := r.Nodes.List[i]
		r.Note("SIGTERM %s", n.Name)
		if err := r.Nodes.Stop(i); err != nil {
			return err
		}
		n.Env = []string{"TIDEWIRE_CACHE_BYTES=96MiB", "TIDEWIRE_HEARTBEAT=5s"}
		r.Note("with %v", n.Env)
		if err := restart(ctx, r, false, i); err != nil {
			return err
		}
		s, err := r.Nodes.Status(ctx, i)
		if err != nil {
			return err
		}
		if s.Cache.Budget != cache {
			return fmt.Errorf("%s was started with a cache of %d bytes, but reports %d", n.Name, cache, s.Cache.Budget)
		}
	}
	return r.Sleep(ctx, time.Second)
}

func upgrade(ctx context.Context, r *Rig) error {
	for k, i := range r.Some(r.Nodes.Len()) {
		if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
			return err
		}
		r.Note("SIGTERM %s", r.Nodes.Name(i))
		if err := r.Nodes.Stop(i); err != nil {
			return err
		}
		r.Nodes.List[i].Program = ""
		r.Note("%s gets the new build", r.Nodes.Name(i))
		if err := restart(ctx, r, false, i); err != nil {
			return err
		}
		if k == r.Nodes.Len()-1 {
			break
		}
		// The killed node may be of either build. In both cases there are groups with leaders and
		// followers of different builds.
		if err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), killOne(false)(ctx, r)); err != nil {
			return err
		}
	}
	r.Note("edges are started")
	if err := r.Edges.StartAll(ctx); err != nil {
		return err
	}
	for i := range r.Edges.Len() {
		if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
			return err
		}
		r.Note("SIGTERM %s", r.Edges.Name(i))
		if err := errors.Join(r.Edges.Stop(i), r.Edges.Start(i), r.Edges.WaitReady(ctx)); err != nil {
			return err
		}
	}
	return r.Sleep(ctx, 2*time.Second)
}

// rollback follows docs/upgrades.md, which asks for a clean stop before the older version starts.
func rollback(ctx context.Context, r *Rig) error {
	for _, build := range []struct{ name, program string }{{"new", ""}, {"old", r.Nodes.List[0].Program}} {
		for _, i := range r.Some(r.Nodes.Len()) {
			if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
				return err
			}
			r.Note("SIGTERM %s, which gets the %s build", r.Nodes.Name(i), build.name)
			if err := r.Nodes.Stop(i); err != nil {
				return err
			}
			r.Nodes.List[i].Program = build.program
			if err := restart(ctx, r, false, i); err != nil {
				return err
			}
		}
	}
	return r.Sleep(ctx, 2*time.Second)
}
