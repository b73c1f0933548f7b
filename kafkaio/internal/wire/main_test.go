package wire

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

// waitTimeout is a time limit against hangs. Only a failing test reaches it.
const waitTimeout = 90 * time.Second

// noLeaks fails the test if goroutines that it started outlive it. It waits for those of kafka-go's
// connection pool, which end only when the broker has answered the open requests.
func noLeaks(t testing.TB) {
	t.Helper()
	ignored := []goleak.Option{goleak.IgnoreCurrent()}
	t.Cleanup(func() {
		if t.Failed() {
			return
		}
		if err := leaktest.Find(ignored...); err != nil {
			t.Error(err)
		}
	})
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}
