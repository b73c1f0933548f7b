package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// cutPower kills some nodes at once, and makes their folders look as after a reboot. The machine cannot really lose
// its page cache, so the files that are never synced are emptied, and the boot id is replaced.
func cutPower(count int) step {
	return func(ctx context.Context, r *Rig) error {
		nodes := r.Some(count)
		r.Note("nodes %v lose power", nodes)
		for _, i := range nodes {
			r.Nodes.List[i].Proc.Signal(9)
		}
		for _, i := range nodes {
			r.Nodes.Kill(i)
			lost, err := losePageCache(r.Nodes.List[i].Dir)
			if err != nil {
				return err
			}
			r.Note("%s has lost %d bytes of entries", r.Nodes.Name(i), lost)
		}
		if err := r.Pause(ctx, 0, 2*time.Second); err != nil {
			return err
		}
		return restart(ctx, r, false, nodes...)
	}
}

// losePageCache returns how many bytes it has removed from a node's folder.
func losePageCache(dir string) (lost int64, err error) {
	names, err := filepath.Glob(filepath.Join(dir, "group-*", "unsynced-*"))
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		info, err := os.Stat(name)
		if err := errors.Join(err, os.Truncate(name, 0)); err != nil {
			return 0, err
		}
		lost += info.Size()
	}
	name := filepath.Join(dir, "meta.json")
	b, err := os.ReadFile(name)
	if err != nil {
		return 0, err
	}
	var meta map[string]any
	if err := json.Unmarshal(b, &meta); err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	if meta["boot"] == nil {
		return 0, fmt.Errorf("%s has no boot id, so the node does not use write-behind", name)
	}
	meta["boot"] = "an earlier boot"
	if b, err = json.Marshal(meta); err != nil {
		return 0, err
	}
	return lost, os.WriteFile(name, b, 0o600)
}
