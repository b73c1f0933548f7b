//go:build unix

package sched

import (
	"os"
	"runtime"
	"sync"
	"syscall"
)

// pollWaiter returns a function that waits until Go has polled the network. The runtime does not tell that, so the
// function writes to a pipe, and then sleeps until the poller finds the pipe readable. A process has one such pipe.
var pollWaiter = sync.OnceValue(func() func() {
	r, w, err := os.Pipe()
	if err != nil {
		return runtime.Gosched
	}
	readable, err := r.SyscallConn()
	if err != nil {
		return runtime.Gosched
	}
	var b [1]byte
	return func() {
		isWritten := false
		// Read lets one caller in at a time, which guards b.
		_ = readable.Read(func(fd uintptr) (isDone bool) {
			if isWritten {
				_, _ = syscall.Read(int(fd), b[:])
				return true
			}
			_, err := w.Write(b[:])
			isWritten = true
			return err != nil
		})
	}
})
