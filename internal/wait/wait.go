// Package wait waits for conditions, in tests and in tools that control other processes.
package wait

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// TB is the part of testing.TB that this package uses. Programs use Poll, and must not link package testing.
type TB interface {
	Helper()
	Skip(args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// Until waits until cond returns true. If that takes longer than limit, it calls what and fails the
// test with the text that it returns.
func Until(t TB, limit time.Duration, cond func() bool, what func() string) {
	t.Helper()
	for end := time.Now().Add(limit); !cond(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s", limit, what())
		}
	}
}

// Within returns Until with a fixed limit, for all tests of a package.
func Within(limit time.Duration) func(t TB, what string, cond func() bool) {
	return func(t TB, what string, cond func() bool) {
		t.Helper()
		Until(t, limit, cond, func() string { return what })
	}
}

// Sparingly is Within for conditions that ask other processes. The longer it has waited, the less
// often it asks, so that the questions do not take the processors from those who must answer. So it
// may miss a state that lasts less than a tenth of a second.
func Sparingly(limit time.Duration) func(t TB, what string, cond func() bool) {
	return func(t TB, what string, cond func() bool) {
		t.Helper()
		begin := time.Now()
		Within(limit)(t, what, func() bool {
			if cond() {
				return true
			}
			time.Sleep(min(time.Since(begin)/4, 100*time.Millisecond))
			return false
		})
	}
}

// ErrStop ends a Poll at once.
var ErrStop = errors.New("given up")

// Poll calls f until it returns nil or ErrStop, or until ctx ends. If ctx ends, the error includes
// f's last error.
func Poll(ctx context.Context, f func() error) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		err := f()
		if err == nil || errors.Is(err, ErrStop) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		case <-tick.C:
		}
	}
}
