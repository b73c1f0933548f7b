package delivery

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file schedules the reading of lists, the snapshots that subscriptions with state start with. Lists are
// read from the node's own memory and disk, so they are CPU-bound. A reader needs a CPU permit, and there are
// permits for half of the cores, which leaves the other half for live records.
//
// A short list keeps its arrival time as its priority for all its partitions. So under load lists complete one
// after the other, instead of all finishing late. A long list queues again after each batch of records, behind
// the short lists that arrive within the next second.

const (
	// maxShortList is the most records that a list may have and still be scheduled as short.
	maxShortList = 1024
	// longListDelay is added to the arrival time of each batch of a long list, so that short lists overtake it.
	longListDelay = time.Second
	// A list of more than largeList records takes much memory while it is read, so at most maxLargeLists of
	// them are read concurrently.
	largeList     = 4096
	maxLargeLists = 16
	// yieldAfter is how long in total a large list may wait for its client before it yields its permit to a
	// waiting list. The query must then run again, so this has to be far longer than a query takes.
	yieldAfter = 2 * time.Second
	// maxPermitTime is when a CPU permit is taken back. A reader that takes this long is not computing, but
	// waiting for a disk, another node or the schema registry.
	maxPermitTime = 20 * time.Millisecond
	// maxPrefetches limits the readers on an edge node that are fetching records from a voter, or that have
	// those records and wait for a CPU permit.
	maxPrefetches = 64
	// maxPages limits the pages that are built concurrently. It applies separately to pages that need Kafka and
	// to those that do not. Each page may take megabytes that no other limit accounts for.
	maxPages = 32
)

// A listScheduler has the semaphores that limit the reading of lists and pages. They are separate so that work
// that waits for one resource, such as a slow broker, does not block work that needs only another.
type listScheduler struct {
	large *limiter.FairSemaphore[rights.User] // a permit for each large list that is being read

	pages, fetchingPages *limiter.FairSemaphore[rights.User] // see pagePermit
	// etags has a permit for each long list whose ETag is being computed. That outlasts a CPU permit, and takes
	// memory that no other limit accounts for yet.
	etags *limiter.FairSemaphore[rights.User]
	// keyScans has a permit for each page in order of change that scans its subject's keys. The index has its
	// own limit for such scans, but that one allows all cores and is not fair between users.
	keyScans *limiter.FairSemaphore[rights.User]
	// prefetches has a permit for each short list that an edge node fetches from its voter.
	prefetches *limiter.PrioritySemaphore[rights.User]
	// cpu has a permit for each list that is being read locally.
	cpu *limiter.PrioritySemaphore[rights.User]
}

func newListScheduler() *listScheduler {
	half := max(2, runtime.GOMAXPROCS(0)/2)
	return &listScheduler{
		large:         limiter.NewFairSemaphore[rights.User](maxLargeLists),
		etags:         limiter.NewFairSemaphore[rights.User](half),
		keyScans:      limiter.NewFairSemaphore[rights.User](half),
		pages:         limiter.NewFairSemaphore[rights.User](maxPages),
		fetchingPages: limiter.NewFairSemaphore[rights.User](maxPages),
		prefetches:    limiter.NewPrioritySemaphore[rights.User](maxPrefetches),
		cpu:           limiter.NewPrioritySemaphore[rights.User](half),
	}
}

// listPriority returns the scheduling priority of a list with that many records in all its partitions. For a
// short list it is the current time, and earlier times go first. For a long list it is 0, which means that each
// batch gets a priority of its own.
func listPriority(records int) int64 {
	if records > maxShortList {
		return 0
	}
	return max(mono.Now(), 1)
}

// A listReader reads lists under a CPU permit. It releases the permit while it waits for Kafka or for its
// client. Its fetches from Kafka count towards the same limits as replays.
type listReader struct {
	svc       *Service
	who       rights.User
	priority  int64
	hasPermit atomic.Bool
	expiry    *time.Timer // releases the permit after maxPermitTime

	group *replayGroup // the replay group that uses this reader, or nil
	page  *pagePermit  // the permit of the page that is being built, or nil
}

// acquire waits for a CPU permit. A short list keeps one that it already has, while a long list releases it and
// queues again.
func (r *listReader) acquire(ctx context.Context) error {
	priority := r.priority
	if priority == 0 {
		r.release()
		priority = mono.Now() + int64(longListDelay)
	}
	if r.hasPermit.Load() {
		return nil
	}
	if err := r.svc.lists.cpu.Acquire(ctx, r.who, priority); err != nil {
		return err
	}
	r.hasPermit.Store(true)
	r.expiry = time.AfterFunc(maxPermitTime, r.revoke)
	return nil
}

// prefetchAndAcquire acquires a CPU permit. On an edge node it first fetches a short list's records from the
// voter, so that no permit is held during that round trip.
func (r *listReader) prefetchAndAcquire(ctx context.Context, list *bridge.State) error {
	if r.priority != 0 && list.Ask != nil && !r.hasPermit.Load() {
		if err := r.svc.lists.prefetches.Acquire(ctx, r.who, r.priority); err != nil {
			return err
		}
		defer r.svc.lists.prefetches.Release()
		list.Ask(ctx)
	}
	return r.acquire(ctx)
}

// release gives up the CPU permit, if the reader has one. It must be called before the reader waits for its
// client.
func (r *listReader) release() {
	if r.expiry != nil {
		r.expiry.Stop()
	}
	r.revoke()
}

// revoke returns the permit to the scheduler and splits the replay group. The timer calls it too, from another
// goroutine.
func (r *listReader) revoke() {
	if r.hasPermit.Swap(false) {
		r.svc.lists.cpu.Release()
	}
	r.group.split()
}

// queryState calls Backend.State for one partition of a list. records is how many the earlier partitions had.
// Once the list has turned out to be long, the query itself is costly and needs a CPU permit.
func (svc *Service) queryState(ctx context.Context, q bridge.StateQuery, records int) (*bridge.State, error) {
	if records > maxShortList {
		r := listReader{svc: svc, who: rights.UserIn(ctx), priority: mono.Now()}
		if err := r.acquire(ctx); err != nil {
			return nil, err
		}
		defer r.release()
	}
	return svc.Backend.State(ctx, q)
}

// read calls list.Read under the node's limits: it holds a CPU permit while it reads locally, and a replay
// permit and the replay rate apply while it fetches from Kafka.
func (r *listReader) read(ctx context.Context, list *bridge.State, emit func(bridge.Replayed) error) error {
	svc := r.svc
	var endFetch func() // nil unless a replay permit is held
	pace := svc.replayPace.Reader(func() { svc.Limits.Reached(limits.ReplayBytes) })
	fetched := func() {
		if endFetch != nil {
			endFetch()
			endFetch = nil
		}
	}
	defer func() {
		if !r.group.isIntact() {
			r.release()
		}
		fetched()
		pace.End()
	}()
	if err := r.prefetchAndAcquire(ctx, list); err != nil {
		return err
	}
	return list.Read(ctx, func(ctx context.Context) (err error) {
		if r.release(); r.page != nil {
			if err := r.page.beforeFetch(ctx); err != nil {
				return err
			}
		}
		if endFetch == nil {
			if endFetch, err = svc.replays.Acquire(ctx, r.who, svc.replayWaits); err != nil {
				return err
			}
		}
		return pace.Before(ctx)
	}, func(batch bridge.Replayed) error {
		if endFetch != nil {
			pace.Read(replayedBytes(batch))
			fetched()
		}
		if err := emit(batch); err != nil || batch.At == list.Head {
			return err
		}
		return r.acquire(ctx)
	})
}
