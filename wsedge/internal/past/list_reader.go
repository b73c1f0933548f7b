package past

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file limits the reading of lists, the snapshots that subscriptions with state start with. Lists are read from the
// node's own memory and disk, so a reader needs a CPU permit.

const (
	// maxShortList is the most records that a list may have and still be scheduled as short.
	maxShortList = 1024
	// A list of more than largeList records takes much memory while it is read, so at most maxLargeLists of
	// them are read concurrently.
	largeList     = 4096
	maxLargeLists = 16
	// yieldAfter is how long in total a large list may wait for its client before it yields its permit to a
	// waiting list. The query must then run again, so this has to be far longer than a query takes.
	yieldAfter = 2 * time.Second
	// maxPrefetches limits the readers on an edge node that are fetching records from a voter, or that have
	// those records and wait for a CPU permit.
	maxPrefetches = 64
	// maxPages limits the pages that are built concurrently. It applies separately to pages that need Kafka and
	// to those that do not. Each page may take megabytes that no other limit accounts for.
	maxPages = 32
)

// A listPriority says how the reads of a list queue for the CPU. The zero value is that of a long list, each of whose
// batches queues again.
type listPriority struct {
	isShort bool
	began   int64 // A short list keeps its place in the queue for all its partitions: see sched.Permit.Began.
}

// priorityOf returns the priority of a list that begins now, and has that many records in all its partitions.
func priorityOf(records int) listPriority {
	if records > maxShortList {
		return listPriority{}
	}
	return listPriority{isShort: true, began: mono.Now()}
}

// permit returns a CPU permit for a list. It is not held yet.
func (svc *Service) permit(who rights.User, priority listPriority) *sched.Permit {
	cpu := svc.cpu.Permit(sched.ShortRead, sched.User(who))
	setPriority(cpu, priority)
	return cpu
}

func setPriority(cpu *sched.Permit, priority listPriority) {
	cpu.Class, cpu.Began = sched.LongRead, priority.began
	if priority.isShort {
		cpu.Class = sched.ShortRead
	}
}

// A ListReader reads lists under a CPU permit. Its fetches from Kafka count towards the same limits as replays.
type ListReader struct {
	svc    *Service
	who    rights.User
	cpu    *sched.Permit
	onWait func()      // is called whenever the reader gives up its permit to wait; may be nil
	page   *pagePermit // the permit of the page that is being built, or nil
}

func (svc *Service) newListReader(who rights.User, priority listPriority) *ListReader {
	return &ListReader{svc: svc, who: who, cpu: svc.permit(who, priority)}
}

func (r *ListReader) isShort() bool { return r.cpu.Class == sched.ShortRead }

// acquire waits for the CPU permit. A short list keeps one that it has, while a long list lets others go first.
func (r *ListReader) acquire(ctx context.Context) error {
	if !r.isShort() && !r.cpu.HasTime() {
		r.cpu.Release()
	}
	return r.cpu.Acquire(ctx)
}

// Release must be called before the reader waits for its client, and at its end. A nil reader holds nothing.
func (r *ListReader) Release() {
	if r == nil {
		return
	}
	r.cpu.Release()
	if r.onWait != nil {
		r.onWait()
	}
}

// prefetchAndAcquire acquires a CPU permit. On an edge node it first fetches a short list's records from the
// voter, so that no permit is held during that round trip.
func (r *ListReader) prefetchAndAcquire(ctx context.Context, list *bridge.State) error {
	if r.isShort() && list.Ask != nil && !r.cpu.IsHeld() {
		end, err := r.svc.prefetches.Acquire(ctx, r.who, nil)
		if err != nil {
			return err
		}
		defer end()
		list.Ask(ctx)
	}
	return r.acquire(ctx)
}

// read calls list.Read under the node's limits: it holds the CPU permit unless it waits, and a replay permit and the
// replay rate apply while it fetches from Kafka. The caller must call Release.
func (r *ListReader) read(ctx context.Context, list *bridge.State, emit func(bridge.Replayed) error) error {
	var ticket *fetchqueue.Ticket // It is nil unless a replay permit is held.
	fetched := func() {
		if ticket != nil {
			ticket.End()
			ticket = nil
		}
	}
	defer fetched()
	if err := r.prefetchAndAcquire(ctx, list); err != nil {
		return err
	}
	return list.Read(waitctx.OnWait(ctx, r.Release), func(ctx context.Context) error {
		if r.Release(); r.page != nil {
			if err := r.page.beforeFetch(); err != nil {
				return err
			}
		}
		if ticket != nil {
			return nil
		}
		ticket = r.svc.Limits.Fetches.NewTicket()
		ticket.Add(r.svc.Limits.Fetches.NewRequest(sched.User(r.who)), !r.isShort())
		defer ticket.Answered(fetchqueue.Inconclusive) // The list keeps only the permit: its fetches need the place.
		return ticket.Start(ctx, fetchqueue.Fetch{Broker: r.svc.Backend.Leader(list.TopicPartition())})
	}, func(batch bridge.Replayed) error {
		if ticket != nil {
			ticket.Read(replayedBytes(batch))
		}
		if err := r.cpu.Acquire(ctx); err != nil {
			return err
		}
		fetched()
		if err := emit(batch); err != nil || batch.At == list.Head {
			return err
		}
		return r.acquire(ctx)
	})
}
