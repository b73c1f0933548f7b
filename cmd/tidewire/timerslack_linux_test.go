//go:build !cgo

package main

import (
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestTimerSlackIsRaisedUnlessTheOperatorHasSetIt(t *testing.T) {
	// AllThreadsSyscall panics if the threads return different values, so a read also shows that the monitor thread has the value.
	prctl := func(option uintptr, value time.Duration) time.Duration {
		result, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, option, uintptr(value), 0)
		if errno != 0 {
			t.Fatal(errno)
		}
		return time.Duration(result)
	}
	defer prctl(unix.PR_SET_TIMERSLACK, prctl(unix.PR_GET_TIMERSLACK, 0))
	for before, want := range map[time.Duration]time.Duration{defaultTimerSlack: timerSlack, time.Microsecond: time.Microsecond} {
		prctl(unix.PR_SET_TIMERSLACK, before)
		raiseTimerSlack()
		if got := prctl(unix.PR_GET_TIMERSLACK, 0); got != want {
			t.Errorf("from %v: got %v, want %v", before, got, want)
		}
	}
}
