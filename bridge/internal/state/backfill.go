package state

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// backfill fetches the records [from, to) of a partition from Kafka. It appends each batch to the disk store, and then
// passes it to emit. If retention deletes records before they are fetched, it returns early without an error, and the
// caller must call it again.
func (g *generation) backfill(ctx context.Context, p *partition, from, to port.Offset, emit func(rowfile.Batch)) error {
	take := func(f port.Fetched) error {
		batch, err := g.batchOf(p, from, f)
		if err != nil {
			return err
		}
		from = f.Next
		if f.Unreadable != nil {
			g.trackSkipped(p.TP.Partition, f.Next)
		}
		g.noteSkipped(&batch) // This comes first, so that the manifest has it when the file advances.
		g.store.append(g.ctx, []rowfile.Batch{batch}, hasOffsetGaps(&batch))
		emit(batch)
		return ctx.Err()
	}

	first, err := g.svc.cfg.Offsets.Earliest(ctx, p.From)
	g.backfillStarts[p.TP.Partition].Store(int64(first))
	if err != nil {
		return err
	}
	if first > from {
		// Retention has deleted records that this node never indexed, and clients may have got their keys from other
		// nodes. The resync point is opened first, so that the file never advances past these records without it.
		removedTo := min(first, to)
		for _, x := range g.indexes {
			if x.nextOffset(p) < removedTo {
				x.openResyncPoint()
			}
		}
		if err := take(port.Fetched{From: from, Next: removedTo, Leader: port.NoLeaderEpoch}); err != nil {
			return err
		}
	}
	if from >= to {
		return nil
	}

	permit := g.newFetchPermits()
	defer permit.release()
	rest := p.ReplayRange(from, to)
	rest.Impatient = true
	rest.Before = permit.acquire
	rest.Dry = permit.gotNothing
	err = g.svc.replica.ReplayRange(ctx, p.Partition, rest, func(f port.Fetched) error {
		permit.gotRecords()
		return take(f)
	})
	var isDeleted *port.OffsetOutOfRangeError
	if errors.As(err, &isDeleted) && isDeleted.At < isDeleted.LogStart {
		return nil
	}
	return err
}

// batchOf converts a fetch response into a batch that begins at the offset from. It fails if the response may not match
// the log that the ledger has read, as after a truncation.
func (g *generation) batchOf(p *partition, from port.Offset, f port.Fetched) (batch rowfile.Batch, err error) {
	batch = rowfile.Batch{
		Partition: p.TP.Partition,
		From:      from,
		Records:   g.decoder.PrependSchemas(f.Records),
	}
	p.View(func(l *ledger.Ledger) {
		switch {
		case g.ctx.Err() != nil:
			err = g.ctx.Err()
		case !l.Leaders().Matches(f, f.Next):
			err = replica.ErrLogChanged
		default:
			batch.To = checkpointAt(l, 1, f.Next)
			batch.SkippedFrom, batch.SkippedTo = skippedRange(l, f)
			batch.IsSkippedReadable = f.Unreadable == nil
		}
	})
	return batch, err
}

// fetchPermits holds the semaphore permits of one backfill. The backfill queues again for each fetch, so that tables
// alternate and a large topic does not starve small ones.
//
// A fetch may return nothing although the end offset is higher, for example if the log's last records were removed. The
// next fetch is then likely to block at the broker, so it takes a permit from a separate semaphore, and does not hold
// up other builds.
type fetchPermits struct {
	table    limiter.Permit // table is held until the response has been processed, which limits a table's memory.
	node     limiter.Permit // node is held until the response has arrived.
	idle     limiter.Permit // idle is held instead of the other two after an empty fetch.
	wasEmpty bool           // wasEmpty means that the last fetch returned nothing.
}

func (t *table) newFetchPermits() *fetchPermits {
	return &fetchPermits{
		table: limiter.Permit{Of: t.backfillPermits},
		node:  limiter.Permit{Of: t.svc.fetchPermits},
		idle:  limiter.Permit{Of: t.svc.idleFetchPermits},
	}
}

// acquire waits for the permits for the next fetch.
func (p *fetchPermits) acquire(ctx context.Context) error {
	if p.wasEmpty {
		return p.idle.Acquire(ctx)
	}
	p.idle.Release()
	p.node.Release()
	if err := p.table.Acquire(ctx); err != nil {
		return err
	}
	return p.node.Acquire(ctx)
}

func (p *fetchPermits) gotRecords() {
	p.node.Release() // Other topics need not wait while this one writes to its disk store.
	p.wasEmpty = false
}

func (p *fetchPermits) gotNothing() {
	p.wasEmpty = true
	p.release()
}

func (p *fetchPermits) release() {
	p.table.Release()
	p.node.Release()
	p.idle.Release()
}
