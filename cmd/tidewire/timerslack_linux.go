package main

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	defaultTimerSlack = 50 * time.Microsecond // This is the default of Linux.
	timerSlack        = time.Millisecond
)

// raiseTimerSlack allows the kernel to end this process's sleeps a little later, unless the operator has chosen a timer slack.
//
// Each Raft entry is written to a file. That wakes the monitor thread of Go's runtime (sysmon), which then sleeps for 20 µs at a time
// until the process is idle again. With the default slack, these sleeps are about half of a node's context switches. A sleep
// that data on a socket or another thread ends is not delayed. The price is that an idle core may take over a goroutine from a busy one, or from a
// thread that waits for the disk, a millisecond or two later.
//
// A failure only costs CPU time. A build with cgo always fails here, because Go does not know all of its threads.
func raiseTimerSlack() {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && time.Duration(slack) == defaultTimerSlack {
		_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0)
	}
}
