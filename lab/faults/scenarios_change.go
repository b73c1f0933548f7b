package faults

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// changeScenarios are changes that people make to a healthy cluster.
func changeScenarios() []Scenario {
	return []Scenario{
		{Name: "upgrade", About: "the last release is replaced node by node, and one is killed while both are at work; then edges are added and restarted",
			Slice: true, Silence: 4 * time.Second, Old: true, Edges: 2, Run: upgrade},
		{Name: "upgrade-oldest", About: "all nodes of the first release, 0.1.0, are stopped, and start with this build",
			Old: true, Oldest: true, Run: upgradeAllAtOnce},
		{Name: "upgrade-refused", About: "voters and edges of the release before the last and of this build refuse each other; then all are stopped for the upgrade",
			Old: true, TooOld: true, Edges: 2, Run: refusedThenStopAll},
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
	old := r.Nodes.List[0].Program
	for _, program := range []string{"", old} {
		err := replaceInTurn(ctx, r, program, r.Some(r.Nodes.Len()))
		if err != nil {
			return err
		}
	}
	return r.Sleep(ctx, 2*time.Second)
}

// replaceInTurn restarts voters one after the other with a program. The empty program is this build.
func replaceInTurn(ctx context.Context, r *Rig, program string, voters []int) error {
	for _, i := range voters {
		err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), switchBuild(r, r.Nodes, program, i))
		if err == nil {
			err = restart(ctx, r, false, i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// switchBuild stops nodes, and then starts them with a program. It does not wait until they are ready.
func switchBuild(r *Rig, nodes *rig.Nodes, program string, which ...int) error {
	err := nodes.Stop(which...)
	for _, i := range which {
		r.Note("%s gets %s", nodes.Name(i), cmp.Or(program, "the new build"))
		nodes.List[i].Program = program
		err = errors.Join(err, nodes.Start(i))
	}
	return err
}

func upgradeAllAtOnce(ctx context.Context, r *Rig) error {
	err := r.Pause(ctx, time.Second, 2*time.Second)
	for _, n := range r.Nodes.List {
		n.Program = ""
	}
	return errors.Join(err, stopAll(ctx, r), r.Sleep(ctx, 2*time.Second))
}

// upgradeSteps is what nodes say about an upgrade that skips a release.
const upgradeSteps = "stop all nodes for this upgrade"

// awaitLog waits until each node has logged a text, and then lets the load run.
func awaitLog(ctx context.Context, r *Rig, text string, nodes ...*rig.Node) error {
	soon, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	for _, n := range nodes {
		err := wait.Poll(soon, func() error {
			log, err := os.ReadFile(n.Log)
			if err == nil && !bytes.Contains(log, []byte(text)) {
				err = fmt.Errorf("%s does not say %q", n.Log, text)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return r.Pause(ctx, 3*time.Second, 5*time.Second)
}

// refusedThenStopAll lets each kind of node meet each kind of the other release.
func refusedThenStopAll(ctx context.Context, r *Rig) error {
	voters, edges := r.Nodes, r.Edges
	old := voters.List[0].Program
	for _, do := range []func() error{
		func() error { return switchBuild(r, edges, "", 0) },
		func() error { return awaitLog(ctx, r, upgradeSteps, edges.List[0]) },
		func() error { return switchBuild(r, voters, "", 0) },
		func() error { return awaitLog(ctx, r, upgradeSteps, voters.List...) },
		func() error { return upgradeAllAtOnce(ctx, r) },
		func() error { return switchBuild(r, edges, old, 1) },
		func() error { return awaitLog(ctx, r, upgradeSteps, edges.List[1]) },
		func() error { return awaitLog(ctx, r, "refused an edge node", voters.List...) },
		func() error { return errors.Join(switchBuild(r, edges, "", 1), edges.WaitReady(ctx)) },
	} {
		err := do()
		if err != nil {
			return err
		}
	}
	return r.Sleep(ctx, 2*time.Second)
}
