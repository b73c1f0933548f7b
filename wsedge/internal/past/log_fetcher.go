package past

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/rights"
)

const (
	// wholeFetch and oneBatch are sizes for Backend.Replay. Kafka always sends the first record batch whole.
	wholeFetch, oneBatch = 0, 1
	wholeFetchBytes      = 1 << 20
)

// A fetcher reads from Kafka under the node's limits, for a pass or an ownFetch. It belongs to one goroutine.
type fetcher struct {
	queue   *readQueue
	size    int
	pace    *limits.ReplayReader
	permits []func() // These release the permits of the current fetch.
	cpu     *sched.Permit
}

func (q *readQueue) newFetcher(who rights.User, size int) fetcher {
	svc := q.reads.svc
	pace := svc.replayPace.Reader(func() { svc.Limits.Reached(limits.ReplayBytes) })
	pace.IsSparse = size != wholeFetch
	return fetcher{queue: q, size: size, pace: pace, cpu: svc.permit(who, listPriority{})}
}

// replay is Backend.Replay, whose before must call beginFetch. It ends with the queue's epoch.
func (f *fetcher) replay(ctx context.Context, from bridge.Offset, before func(context.Context) error, emit func(bridge.Replayed) error) error {
	defer f.endFetch()
	q, counter := f.queue, &f.queue.reads.indexed
	if f.size == wholeFetch {
		counter = &q.reads.scanned
	}
	// The Backend fetches and decodes in one call, and only the decoding needs the CPU.
	computing := waitctx.OnResume(f.cpu.UntilWait(ctx), f.cpu.Yield)
	return q.reads.svc.Backend.Replay(computing, q.tp, from, f.size, before, func(fetched bridge.Replayed) error {
		f.pace.Read(replayedBytes(fetched))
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

// beginFetch waits for the permits and the rate limit. The previous fetch must have ended.
func (f *fetcher) beginFetch(ctx context.Context, who rights.User, isLong bool) error {
	reads, svc := f.queue.reads, f.queue.reads.svc
	f.cpu.Class, f.cpu.KeepsClass, f.cpu.Began = sched.ShortRead, true, mono.Now()
	if isLong {
		f.cpu.Class = sched.LongRead
		release, err := reads.longFetches.Acquire(ctx, who, svc.replayWaits)
		if err != nil {
			return err
		}
		f.permits = append(f.permits, release)
	}
	release, err := svc.replays.Acquire(ctx, who, svc.replayWaits)
	if err != nil {
		return err
	}
	f.permits = append(f.permits, release)
	return f.pace.Before(ctx)
}

func (f *fetcher) endFetch() {
	f.cpu.Release()
	f.pace.End()
	for _, release := range f.permits {
		release()
	}
	f.permits = f.permits[:0]
}
