// Package gcpacer keeps the heap of a node close to its live size, however large its cache is.
//
// By default Go lets the heap grow by its live size between two collections, because the cost of a collection is
// taken to grow with that size. But the cache's records hold no pointers, so they cost a collection almost nothing.
// The pacer lowers GOGC until the slack is that of the heap outside the cache, plus a tenth of the cache. A node
// that keeps allocating more than that each second gets more, so the pacer causes about one collection a second at
// most. The memory limit still applies.
package gcpacer

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"time"
)

const (
	defaultPercent = 100 // This is Go's default for GOGC, and the highest that the pacer sets.
	// The pacer does not lower the slack below minSlack, because that would save little and make collections frequent.
	minSlack = 64 << 20
	// The slack has room for what the process has allocated in each of the last periods. Without that, collections would
	// take a sixth of the highest rate of records. A short burst gets none, because Go returns memory only slowly.
	period, periods = time.Second, 5
)

// Start adjusts GOGC after each collection, unless the operator has set that variable. cached returns the bytes of the
// cache's records. stop waits for the pacer, and restores the default.
//
// Only main should call Start, because GOGC is for the whole process.
func Start(cached func() int64) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx, cached) })
	return func() {
		cancel()
		running.Wait()
		debug.SetGCPercent(defaultPercent)
	}
}

// run reads the sizes after each collection, because the live heap is known only for that moment. The cache may have a
// very different size a second later, while it is being filled or packed.
func run(ctx context.Context, cachedNow func() int64) {
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	var live, cached int64
	var allocated [periods]int64 // The newest is first.
	collected, total := nextCollection(), read(allocatedMetric)
	for current := defaultPercent; ; {
		select {
		case <-ctx.Done():
			return
		case <-collected:
			collected = nextCollection()
			live, cached = read(liveMetrics...), cachedNow()
		case <-ticker.C:
			copy(allocated[1:], allocated[:])
			allocated[0] = read(allocatedMetric) - total
			total += allocated[0]
		}
		if next := percent(live, cached, slices.Min(allocated[:])); next != current { // Each change briefly stops the world.
			current = next
			debug.SetGCPercent(next)
		}
	}
}

// nextCollection returns a channel that is closed after a collection.
func nextCollection() <-chan struct{} {
	done := make(chan struct{})
	// The garbage is a pointer, because Go may put small objects without pointers together with live ones.
	runtime.AddCleanup(new(*byte), func(done chan struct{}) { close(done) }, done)
	return done
}

const allocatedMetric = "/gc/heap/allocs:bytes"

// liveMetrics add up to the size to which Go applies GOGC: the live heap, the stacks and the globals.
var liveMetrics = []string{"/gc/heap/live:bytes", "/gc/scan/stack:bytes", "/gc/scan/globals:bytes"}

// read returns the sum of some of the runtime's metrics.
func read(names ...string) (sum int64) {
	samples := make([]metrics.Sample, len(names))
	for i, name := range names {
		samples[i].Name = name
	}
	metrics.Read(samples)
	for _, s := range samples {
		sum += int64(s.Value.Uint64())
	}
	return sum
}

// percent returns GOGC for a live size, of which some bytes are cached records, and for a period's allocations.
func percent(live, cached, allocated int64) int {
	cached = min(cached, live) // The cache may have grown since the collection began.
	slack := max(live-cached+cached/10, minSlack, allocated)
	return int(min(defaultPercent, 100*slack/max(1, live)))
}
