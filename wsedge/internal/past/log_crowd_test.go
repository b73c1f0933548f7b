package past

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A search, a later one and a resume wait for the same fetch. Only the first times out.
func TestARefusalFailsNoOtherReaderOfTheFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 5000, 1)
		queues := r.svc.Limits.Fetches
		queues.Narrow("kafka:9092", 1, time.Hour)
		blocker := queues.NewInternalTicket()
		if err := blocker.Start(t.Context(), fetchqueue.Fetch{Broker: "kafka:9092"}); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(4*time.Second, blocker.End)
		var others sync.WaitGroup
		for _, read := range []func() error{
			func() error { return topic.open(r, 7, 1) },
			func() error { return topic.resume(t.Context(), r, 7, 0, nil) },
		} {
			others.Go(func() {
				time.Sleep(2 * time.Second)
				if err := read(); err != nil {
					t.Error(err)
				}
			})
		}
		began := time.Now()
		_, oe := r.svc.Locate(t.Context(), &protocol.Op{Subject: *keySubject(7), Last: 1})
		if oe == nil || oe.Code != protocol.CodeUnavailable || oe.Retry == 0 || time.Since(began) != fetchqueue.QueueTimeout {
			t.Errorf("after %v the first search has got %v", time.Since(began), oe)
		}
		others.Wait()
		if n := topic.fetches.Load(); n != 1 {
			t.Errorf("%d fetches", n)
		}
		r.wantIdle()
	})
}

// More rooms open than the broker can serve. Each is served or refused in time, whether they fetch or share scans.
func TestRoomsBeyondTheCapacityAreRefusedInTime(t *testing.T) {
	for _, keys := range []bridge.Offset{40_000, 2000} {
		synctest.Test(t, func(t *testing.T) {
			const last, perSecond, seconds = 20, 40, 10 // The broker serves 16 rooms a second, unless they scan.
			r, topic := newIndexedRoom(t, keys, last)
			topic.delay = func(bridge.Offset) time.Duration { return 100 * time.Millisecond }
			var rooms sync.WaitGroup
			served := make(chan struct{}, perSecond*seconds)
			for i := range bridge.Offset(perSecond * seconds) {
				rooms.Go(func() {
					began := time.Now()
					err := topic.open(r, i*337%keys, last)
					if err == nil {
						served <- struct{}{}
					} else if time.Since(began) > 4*time.Second {
						t.Errorf("%v after %v", err, time.Since(began))
					}
				})
				time.Sleep(time.Second / perSecond)
			}
			rooms.Wait()
			if len(served) < 16*seconds {
				t.Errorf("%d rooms of %d keys have opened, with %d fetches", len(served), keys, topic.fetches.Load())
			}
			r.wantIdle()
		})
	}
}

// In a lasting overload, a room that will be refused must cost neither a lookup nor a wait.
func TestRoomsOfALastingOverloadCostNoLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, last, perSecond, seconds = 40_000, 20, 160, 20 // The broker serves 16 rooms a second.
		r, topic := newIndexedRoom(t, keys, last)
		topic.delay = func(bridge.Offset) time.Duration { return 100 * time.Millisecond }
		counter := &lookupCounter{Backend: r.svc.Backend}
		r.svc.Backend = counter
		var rooms sync.WaitGroup
		var served atomic.Int64
		for i := range bridge.Offset(perSecond * seconds) {
			isLate := i >= perSecond*seconds*3/4
			if i == perSecond*seconds*3/4 {
				counter.lookups.Store(0)
			}
			rooms.Go(func() {
				began := time.Now()
				_, oe := r.svc.Locate(t.Context(), &protocol.Op{Subject: *keySubject(i * 337 % keys), Last: last})
				switch {
				case !isLate:
				case oe == nil:
					served.Add(1)
				case oe.Code != protocol.CodeUnavailable || oe.Retry != fetchqueue.QueueTimeout || time.Since(began) > 0:
					t.Errorf("%v after %v, with a retry after %v", oe, time.Since(began), oe.Retry)
				}
			})
			time.Sleep(time.Second / perSecond)
		}
		rooms.Wait()
		if lookups := counter.lookups.Load(); served.Load() < 15*seconds/4 || lookups > served.Load()*2 {
			t.Errorf("%d rooms have opened, with %d lookups", served.Load(), lookups)
		}
		r.wantIdle()
	})
}

type lookupCounter struct {
	Backend
	lookups atomic.Int64
}

func (c *lookupCounter) Earlier(ctx context.Context, tp bridge.TopicPartition, key []byte, at bridge.Position, n int) (port.Earlier, error) {
	c.lookups.Add(1)
	return c.Backend.Earlier(ctx, tp, key, at, n)
}

// So many rooms wait that a scan would be cheaper than all their fetches. But it would take longer than any can wait.
func TestRoomsDoNotWaitForALongScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, last, perSecond, seconds = 8000, 20, 200, 4
		r, topic := newIndexedRoom(t, keys, last)
		r.setRate(20 * last * int(topic.batchBytes())) // That is 20 rooms a second, and a scan takes 12 seconds.
		var rooms sync.WaitGroup
		var served atomic.Int64
		for i := range bridge.Offset(perSecond * seconds) {
			rooms.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if _, oe := r.svc.Locate(ctx, &protocol.Op{Subject: *keySubject(i * 337 % keys), Last: last}); oe == nil {
					served.Add(1)
				}
			})
			time.Sleep(time.Second / perSecond)
		}
		rooms.Wait()
		if scanned, _ := r.svc.ReplayedBytes(); served.Load() < 20*seconds || scanned > 0 {
			t.Errorf("%d rooms have opened, and %d bytes were scanned", served.Load(), scanned)
		}
	})
}

// What a subject's readers have fetched stays within its limit, although it is all recent.
func TestRecentFetchesOfSubjectsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each, size = 200, 300_000
		r, topic := newIndexedRoom(t, 100, each)
		topic.perBatch, topic.value = 1, make([]byte, size)
		kept := 0
		err := topic.resume(t.Context(), r, 7, 0, func(reader *LogReader) time.Duration {
			r.svc.reads.mu.Lock()
			defer r.svc.reads.mu.Unlock()
			kept = max(kept, len(reader.own.fetches))
			return 0
		})
		if most := maxRecentBytes/size + maxReadAhead; err != nil || kept > most || kept < most/2 {
			t.Errorf("%d of %d fetches were kept, want about %d: %v", kept, each, most, err)
		}
		r.wantIdle()
	})
}

// BenchmarkReplayOfOneKey reports what a record costs in a short replay and in a long one, whose fetches are evicted.
func BenchmarkReplayOfOneKey(b *testing.B) {
	for _, records := range []bridge.Offset{2000, 86_400} {
		b.Run(fmt.Sprint(records), func(b *testing.B) {
			for b.Loop() {
				r, topic := newIndexedRoom(b, 5000, records)
				r.setRate(0)
				topic.perBatch, topic.delay = 1, func(bridge.Offset) time.Duration { return 0 }
				if err := topic.resume(b.Context(), r, 7, 0, nil); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(records), "ns/record")
		})
	}
}
