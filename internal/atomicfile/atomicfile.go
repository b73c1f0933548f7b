// Package atomicfile replaces small files so that a crash leaves either the old content or the new one.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/internal/diskfull"
)

// Write replaces a file, and returns when the disk has it. Calls for one file must not overlap.
func Write(name string, content []byte) error {
	err := diskfull.Check(name)
	if err != nil {
		return err
	}
	temporary := name + ".tmp"
	f, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		_ = os.Remove(temporary) // On a full disk, a partial file would keep the last free space.
		return err
	}
	if err := os.Rename(temporary, name); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
