package faults

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// backupScenarios return disks to an older state.
func backupScenarios() []Scenario {
	return []Scenario{
		{Name: "backup-all", About: "all nodes are killed and come back with disks copied some leader elections earlier", Run: backupAll},
		{Name: "backup-one", About: "a node comes back with an older disk while another one is dead", Run: backupOne},
	}
}

// copyDisk kills a node, copies its disk, and starts it again.
func copyDisk(ctx context.Context, r *Rig, nodes ...int) error {
	for _, i := range nodes {
		r.Note("kill %s and copy its disk", r.Nodes.Name(i))
		r.Nodes.Kill(i)
	}
	for _, i := range nodes {
		if err := backup(r.Nodes.List[i]); err != nil {
			return err
		}
	}
	return restart(ctx, r, false, nodes...)
}

func backupAll(ctx context.Context, r *Rig) error {
	all := r.Some(r.Nodes.Len())
	if err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), copyDisk(ctx, r, all...)); err != nil {
		return err
	}
	for range 2 { // several failovers, so that the copies lack some epochs
		if err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), killOne(false)(ctx, r)); err != nil {
			return err
		}
	}
	r.Note("kill all, in the order %v, and restore their disks", all)
	for _, i := range all {
		r.Nodes.Kill(i)
	}
	r.Load.Forgetting()
	for _, i := range all {
		if err := restore(r.Nodes.List[i]); err != nil {
			return err
		}
	}
	return errors.Join(restart(ctx, r, false, all...), r.Sleep(ctx, 2*time.Second))
}

func backupOne(ctx context.Context, r *Rig) error {
	two := r.Some(2)
	old, dead := two[0], two[1]
	if err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), copyDisk(ctx, r, old)); err != nil {
		return err
	}
	if err := errors.Join(r.Pause(ctx, time.Second, 2*time.Second), killOne(false)(ctx, r), r.Pause(ctx, time.Second, 2*time.Second)); err != nil {
		return err
	}
	r.Note("kill %s; kill %s and restore its disk", r.Nodes.Name(dead), r.Nodes.Name(old))
	r.Nodes.Kill(dead)
	r.Nodes.Kill(old)
	r.Load.Forgetting() // positions that only these two nodes had are lost
	if err := errors.Join(restore(r.Nodes.List[old]), restart(ctx, r, false, old), r.Sleep(ctx, 2*time.Second)); err != nil {
		return err
	}
	return errors.Join(restart(ctx, r, false, dead), r.Sleep(ctx, time.Second))
}

// backup copies the disk of a stopped node, and restore replaces the disk by that copy.
func backup(n *rig.Node) error { return copyFolder(n.Dir, n.Dir+".backup") }

func restore(n *rig.Node) error { return copyFolder(n.Dir+".backup", n.Dir) }

func copyFolder(from, to string) error {
	return errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)))
}
