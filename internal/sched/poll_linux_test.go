package sched

import (
	"os"
	"runtime"
	"sync/atomic"
	"testing"
)

// With one thread nobody else runs while a holder computes. Data that has arrived is still read within a few slices.
func TestNetworkIsPolledBetweenSlices(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	p := New().Permit(Subscription, User{})
	var isRead atomic.Bool
	go func() {
		_, _ = r.Read(make([]byte, 1))
		isRead.Store(true)
	}()
	p.s.awaitPoll() // The reader sleeps after this.
	_, _ = w.Write([]byte{1})
	for range 10 * minSlice / stepCost {
		p.Await(t.Context())
		p.Release()
	}
	if !isRead.Load() {
		t.Error("the data is unread after ten slices")
	}
}
