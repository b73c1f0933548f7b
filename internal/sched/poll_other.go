//go:build !unix

package sched

import "runtime"

// pollWaiter lets only the goroutines go first that can run already, because Go's poller does not watch pipes here.
func pollWaiter() func() { return runtime.Gosched }
