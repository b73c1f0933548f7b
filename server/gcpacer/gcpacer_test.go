package gcpacer

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"testing"
	"time"
)

func TestTheSlackIsThatOfTheHeapOutsideTheCache(t *testing.T) {
	const mib = 1 << 20
	for _, tc := range []struct {
		live, cached int64
		want         int
	}{
		{0, 0, 100}, {50 * mib, 30 * mib, 100}, {2000 * mib, 0, 100},
		{1000 * mib, 1000 * mib, 10}, {1000 * mib, 5000 * mib, 10}, {2000 * mib, 1000 * mib, 55}, {200 * mib, 190 * mib, 32},
	} {
		if got := percent(tc.live, tc.cached, 0); got != tc.want {
			t.Errorf("%d live bytes, of which %d are cached: GOGC is %d, want %d", tc.live, tc.cached, got, tc.want)
		}
	}
}

func gogc() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func collectUntil(t *testing.T, what string, isDone func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !isDone(); runtime.GC() {
		if time.Now().After(end) {
			t.Fatalf("GOGC is %d %s", gogc(), what)
		}
	}
}

func TestThePacerFollowsTheCache(t *testing.T) {
	t.Setenv("GOGC", "")
	cache := make([]byte, 256<<20) // Nothing touches these pages, so they take no memory.
	var cached atomic.Int64
	stop := Start(cached.Load)
	defer stop()
	for range 2 {
		cached.Store(0)
		collectUntil(t, "without a cache", func() bool { return gogc() == 100 })
		cached.Store(int64(len(cache)))
		collectUntil(t, "with a large cache", func() bool { return gogc() < 30 })
	}
	stop()
	if gogc() != 100 {
		t.Errorf("GOGC is %d after the pacer has stopped", gogc())
	}
	runtime.KeepAlive(cache)
}

var garbage []byte

// The slack must also fall again without a collection, because a node that has become idle has none for minutes.
func TestABusyNodeGetsMoreSlackWhileItIsBusy(t *testing.T) {
	t.Setenv("GOGC", "")
	cache := make([]byte, 256<<20)
	defer Start(func() int64 { return int64(len(cache)) })()
	collectUntil(t, "with a large cache", func() bool { return gogc() < 30 })
	collectUntil(t, "while much is allocated", func() bool {
		garbage = make([]byte, 32<<20)
		garbage = nil
		return gogc() == 100
	})
	for end := time.Now().Add(time.Minute); gogc() > 60; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("GOGC is %d while the process is idle", gogc())
		}
	}
	runtime.KeepAlive(cache)
}

func TestTheOperatorsGOGCStays(t *testing.T) {
	t.Setenv("GOGC", "50")
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	stop := Start(func() int64 { return 1 << 40 })
	runtime.GC()
	stop()
	if gogc() != 50 {
		t.Errorf("GOGC is %d", gogc())
	}
}
