//go:build linux || darwin || freebsd

package rowfile

import "syscall"

// freeBytes returns how much a process without privileges may still write to the disk of a path.
func freeBytes(path string) (int64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(path, &s)
	return int64(s.Bavail) * int64(s.Bsize), err
}
