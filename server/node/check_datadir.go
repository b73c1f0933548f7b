package node

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// CheckDataDir prints why a voter would not start with its data directory. It takes no lock and writes nothing, so
// the node may be running. A lack of access does not fail even --strict, because a deployment script often has
// another user or other mounts than the node.
func CheckDataDir(cfg *config.Config, w io.Writer) (refused bool) {
	if cfg.Edge {
		return false
	}
	err := inspectDataDir(cfg)
	switch {
	case err == nil:
		return false
	case errors.Is(err, fs.ErrPermission), errors.Is(err, unix.EROFS):
		fmt.Fprintf(w, "NOTE  TIDEWIRE_DATA_DIR  is not fully checked: %v: run the check as the node's user, who must be able to read and write there\n", err)
		return false
	}
	fmt.Fprintf(w, "ERROR  TIDEWIRE_DATA_DIR  the node would not start: %v\n", err)
	return true
}

// inspectDataDir accepts a directory that does not exist, because systemd or a volume may provide it at the start.
func inspectDataDir(cfg *config.Config) error {
	want := disk.Meta{Node: cfg.NodeID, Groups: effectiveGroups(cfg)}
	if err := want.CheckDir(cfg.DataDir); err != nil {
		return err
	}
	if _, err := kafkaid.Load(cfg.DataDir); err != nil {
		return err
	}
	for _, path := range []string{cfg.DataDir, filepath.Join(cfg.DataDir, "lock")} {
		if err := unix.Access(path, unix.R_OK|unix.W_OK); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("access %s: %w", path, err)
		}
	}
	return nil
}
