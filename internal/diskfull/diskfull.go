// Package diskfull recognizes the errors of a full disk, and lets simulations cause them. A real file system cannot be
// filled without privileges, and not for one of several nodes in a process.
package diskfull

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
)

// Is reports whether an error means that a disk or the user's quota on it is full.
func Is(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// simulated has a *string for each call of Simulate that is in effect. It is empty outside tests.
var simulated sync.Map

// Simulate makes Check fail for all paths below dir, until makeRoom is called.
func Simulate(dir string) (makeRoom func()) {
	prefix := filepath.Clean(dir) + string(filepath.Separator)
	simulated.Store(&prefix, nil)
	return func() { simulated.Delete(&prefix) }
}

// Check returns the error of a full disk if a test simulates one at path. Writers call it before they take new space.
func Check(path string) (err error) {
	simulated.Range(func(prefix, _ any) bool {
		if strings.HasPrefix(path, *prefix.(*string)) {
			err = &fs.PathError{Op: "write", Path: path, Err: syscall.ENOSPC}
		}
		return err == nil
	})
	return err
}
