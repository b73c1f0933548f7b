//go:build !(linux || darwin || freebsd)

package diskfull

import "errors"

// FreeBytes fails, because this system has no statfs.
func FreeBytes(string) (int64, error) { return 0, errors.ErrUnsupported }
