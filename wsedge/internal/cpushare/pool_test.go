package cpushare

import (
	"runtime"
	"sync"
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

// On a single core, waiters that follow each other leave it idle for a quarter of the time.
func TestWaitersLeaveTheOnlyCoreIdle(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		pool, began := New().Handshakes, time.Now()
		var waiters sync.WaitGroup
		for range 300 {
			waiters.Go(func() {
				permit := pool.Permit(rights.User{})
				defer permit.Release()
				_ = permit.Acquire(t.Context(), OldestFirst)
				time.Sleep(time.Millisecond)
			})
		}
		waiters.Wait()
		if took := time.Since(began); took < 399*time.Millisecond || took > 400*time.Millisecond {
			t.Errorf("300 ms of work took %v", took)
		}
	})
}
