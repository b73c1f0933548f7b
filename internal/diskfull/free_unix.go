//go:build linux || darwin || freebsd

package diskfull

import "syscall"

// FreeBytes returns how many bytes an unprivileged process can still write to the file system of a path.
func FreeBytes(path string) (int64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(path, &s)
	return int64(s.Bavail) * int64(s.Bsize), err
}
