package cpushare

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Ops that take far longer than a permit lasts still compute one at a time, and a short op overtakes them all.
func TestLongOpsYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		s.Ops = NewPool(1, maxOpHold)
		ctx := NewContext(t.Context(), s)
		var computing atomic.Int32
		var long sync.WaitGroup
		for range 10 {
			long.Go(func() {
				op := Begin(ctx, Subscription)
				defer op.Release()
				for range 100 {
					op.Yield()
					if computing.Add(1) > 1 {
						t.Error("two ops compute at once")
					}
					time.Sleep(time.Millisecond)
					computing.Add(-1)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		Begin(ctx, Token).Release()
		if waited := time.Since(began); waited > opSlice {
			t.Errorf("the short op waited %v", waited)
		}
		long.Wait()
	})
}
