// Package leaktest fails tests that leave goroutines running.
package leaktest

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// timeout is how long goroutines may take to end. It must outlast a stall of a busy machine, but be
// shorter than the idle timeouts of connections, which would hide a leak.
const timeout = 10 * time.Second

// Main is for a package's TestMain: it runs the tests, and fails the package if goroutines are
// still running after them.
func Main(m *testing.M, ignored ...goleak.Option) {
	code := m.Run()
	if code == 0 {
		if err := Find(ignored...); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// Find waits until all goroutines but the ignored ones have ended. After the timeout it returns an
// error with those that are still running.
func Find(ignored ...goleak.Option) error {
	for end := time.Now().Add(timeout); ; { // goleak itself waits for half a second
		if err := goleak.Find(ignored...); err == nil || time.Now().After(end) {
			return err
		}
	}
}
