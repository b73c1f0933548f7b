package state

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

// backfill reads the records [from, to) of a partition from Kafka, and gives each run to the copy and then to
// emit. If retention removes records before they are read, pull returns early without an error, and the
// caller calls again.
func (g *generation) backfill(ctx context.Context, p *partition, from, to port.Offset, emit func(rowfile.Batch)) error {
	take := func(f port.Fetched) error {
		batch, err := g.batchOf(p, from, f)
		if err != nil {
			return err
		}
		from = f.Next
		if f.Unreadable != nil {
			g.noteSkipped(p.TP.Partition, f.Next)
		}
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
		// Retention has removed records, and other nodes may have given clients their keys. The doubt is
		// raised first, so that the file never moves past these records without it.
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

// batchOf returns an answer of Kafka as a run that begins at an offset. It fails if the answer may be of
// another log than the one that the ledger has read.
func (g *generation) batchOf(p *partition, from port.Offset, f port.Fetched) (batch rowfile.Batch, err error) {
	batch = rowfile.Batch{
		Partition: p.TP.Partition,
		From:      from,
		Records:   g.svc.replica.PrependSchemas(g.topic, f.Records),
	}
	p.View(func(l *ledger.Ledger) {
		switch {
		case g.ctx.Err() != nil:
			err = g.ctx.Err()
		case !l.Leaders().Matches(f, f.Next):
			err = replica.ErrLogChanged
		default:
			batch.To = checkpointAt(l, 1, f.Next)
		}
	})
	return batch, err
}

// A fetchPermits has the slots that a pull holds. It queues again for each fetch, so that tables fetch in
// turn and a large topic does not delay small ones.
//
// A fetch may bring nothing although the log goes on, as where its last record is gone. The next one
// is then likely to wait at the broker, so it takes a slot of another kind, and holds up no build.
type fetchPermits struct {
	table    fairsem.Slot // held until the answer was handled, which limits a table's memory
	node     fairsem.Slot // held until the answer has come
	idle     fairsem.Slot // held instead of both, after a fetch that brought nothing
	wasEmpty bool         // the last fetch brought nothing
}

func (t *table) newFetchPermits() *fetchPermits {
	return &fetchPermits{
		table: fairsem.Slot{Of: t.backfillPermits},
		node:  fairsem.Slot{Of: t.svc.fetchPermits},
		idle:  fairsem.Slot{Of: t.svc.idleFetchPermits},
	}
}

// acquire waits for the turn of the next fetch.
func (p *fetchPermits) acquire(ctx context.Context) error {
	if p.wasEmpty {
		return p.idle.Next(ctx)
	}
	p.idle.End()
	p.node.End()
	if err := p.table.Next(ctx); err != nil {
		return err
	}
	return p.node.Next(ctx)
}

func (p *fetchPermits) gotRecords() {
	p.node.End() // other topics need not wait for this one's file
	p.wasEmpty = false
}

func (p *fetchPermits) gotNothing() {
	p.wasEmpty = true
	p.release()
}

func (p *fetchPermits) release() {
	p.table.End()
	p.node.End()
	p.idle.End()
}
