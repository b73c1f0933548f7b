//go:build !linux || !(amd64 || arm64)

package powercut

import "testing"

const unsupported = "system calls can only be watched on Linux, on amd64 or arm64"

// Run skips the test.
func Run(t *testing.T, _ func()) { unavailable(t, unsupported) }

// Watch skips the test.
func Watch(t testing.TB, _ string) *Disk {
	unavailable(t, unsupported)
	return nil
}
