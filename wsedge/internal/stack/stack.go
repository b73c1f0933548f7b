// Package stack grows the stacks of short-lived goroutines in one step.
package stack

import "runtime"

// Grow gives the goroutine a stack of 16 KiB while there is still little to copy. Growing in steps, deep in other calls,
// costs 6 to 8% of the time to serve a list or a new connection.
//
//go:noinline
func Grow() {
	var room [10 << 10]byte
	runtime.KeepAlive(&room)
}
