package cpushare

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// A holder that waits for something unforeseen loses its permit, and its late release frees no second one.
func TestPermitExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := NewPool(1, time.Second)
		stuck, next, third := pool.Permit(rights.User{}), pool.Permit(rights.User{}), pool.Permit(rights.User{})
		for range 2 { // The second time, the permits reuse their timers.
			began := time.Now()
			if !stuck.TryAcquire() || next.Acquire(t.Context(), OldestFirst) != nil || time.Since(began) != time.Second {
				t.Fatalf("the next holder waited for %v", time.Since(began))
			}
			stuck.Release()
			if third.TryAcquire() {
				t.Fatal("two hold the only permit")
			}
			next.Release()
		}
	})
}
