package past

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/rights"
)

const (
	// wholeFetch and oneBatch are sizes for Backend.Replay. Kafka always sends the first record batch whole.
	wholeFetch, oneBatch = 0, 1
	wholeFetchBytes      = 1 << 20
)

// A fetcher reads from Kafka under the node's limits, for a pass or an ownFetch. It belongs to one goroutine.
type fetcher struct {
	queue  *readQueue
	size   int
	ticket *fetchqueue.Ticket
	cpu    *sched.Permit
}

func (q *readQueue) newFetcher(who rights.User, size int) fetcher {
	svc := q.reads.svc
	return fetcher{queue: q, size: size, ticket: svc.Limits.Fetches.NewTicket(), cpu: svc.permit(who, listPriority{})}
}

// replay is Backend.Replay with the fetcher's ticket. It ends with the queue's epoch.
func (f *fetcher) replay(ctx context.Context, from bridge.Offset, before func(context.Context) error, emit func(bridge.Replayed) error) error {
	defer f.ticket.End()
	defer f.cpu.Release()
	q, counter := f.queue, &f.queue.reads.indexed
	if f.size == wholeFetch {
		counter = &q.reads.scanned
	}
	// The Backend fetches and decodes in one call, and only the decoding needs the CPU.
	computing := waitctx.OnResume(f.cpu.UntilWait(ctx), f.cpu.Yield)
	opts := bridge.FetchOptions{Bytes: f.size, Before: before, Ticket: f.ticket}
	return q.reads.svc.Backend.Replay(computing, q.tp, from, opts, func(fetched bridge.Replayed) error {
		f.ticket.Read(replayedBytes(fetched))
		counter.Add(int64(fetched.Fetched))
		if ctx.Err() != nil { // The Backend has then not waited for schemas, so keys and values may be undecoded.
			return ctx.Err()
		}
		if HeadEpoch(q.log) != q.epoch {
			return errNewEpoch
		}
		q.reads.mu.Lock()
		q.sizes.add(fetched.Sizes)
		q.reads.mu.Unlock()
		return emit(fetched)
	})
}

// setPriority sets the priority with which fetches are decoded.
func (f *fetcher) setPriority(request *fetchqueue.Request, isLong bool) {
	f.cpu.Class, f.cpu.KeepsClass, f.cpu.Began = sched.ShortRead, true, request.Asked()
	if isLong {
		f.cpu.Class, f.cpu.Began = sched.LongRead, 0
	}
}
