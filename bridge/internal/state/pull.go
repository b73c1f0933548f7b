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

// pull reads the records [from, to) of a partition from Kafka, and gives each run to the copy and then to
// emit. If retention removes records before they are read, pull returns early without an error, and the
// caller calls again.
func (r *round) pull(ctx context.Context, p *partition, from, to port.Offset, emit func(rowfile.Run)) error {
	take := func(f port.Fetched) error {
		run, err := r.runOf(p, from, f)
		if err != nil {
			return err
		}
		from = f.Next
		if f.Unreadable != nil {
			r.noteSkipped(p.TP.Partition, f.Next)
		}
		r.copy.append(r.ctx, []rowfile.Run{run}, hasHoles(&run))
		emit(run)
		return ctx.Err()
	}

	first, err := r.svc.cfg.Offsets.Earliest(ctx, p.From)
	r.firsts[p.TP.Partition].Store(int64(first))
	if err != nil {
		return err
	}
	if first > from {
		// Retention has removed records, and other nodes may have given clients their keys. The doubt is
		// raised first, so that the file never moves past these records without it.
		removedTo := min(first, to)
		for _, x := range r.indexes {
			if x.next(p) < removedTo {
				x.raiseDoubt()
			}
		}
		if err := take(port.Fetched{From: from, Next: removedTo, Leader: port.NoLeaderEpoch}); err != nil {
			return err
		}
	}
	if from >= to {
		return nil
	}

	turn := r.newFetchTurn()
	defer turn.end()
	rest := p.ReplayRange(from, to)
	rest.Impatient = true
	rest.Before = turn.await
	rest.Dry = turn.gotNothing
	err = r.svc.replica.ReplayRange(ctx, p.Partition, rest, func(f port.Fetched) error {
		turn.gotRecords()
		return take(f)
	})
	var gone *port.OffsetOutOfRangeError
	if errors.As(err, &gone) && gone.At < gone.LogStart {
		return nil
	}
	return err
}

// runOf returns an answer of Kafka as a run that begins at an offset. It fails if the answer may be of
// another log than the one that the ledger has read.
func (r *round) runOf(p *partition, from port.Offset, f port.Fetched) (run rowfile.Run, err error) {
	run = rowfile.Run{
		Partition: p.TP.Partition,
		From:      from,
		Records:   r.svc.replica.PrependSchemas(r.topic, f.Records),
	}
	p.View(func(l *ledger.Ledger) {
		switch {
		case r.ctx.Err() != nil:
			err = r.ctx.Err()
		case !l.Leaders().Matches(f, f.Next):
			err = replica.ErrLogChanged
		default:
			run.To = placeAt(l, 1, f.Next)
		}
	})
	return run, err
}

// A fetchTurn has the slots that a pull holds. It queues again for each fetch, so that tables fetch in
// turn and a large topic does not delay small ones.
//
// A fetch may bring nothing although the log goes on, as where its last record is gone. The next one
// is then likely to wait at the broker, so it takes a slot of another kind, and holds up no build.
type fetchTurn struct {
	ofTable fairsem.Slot // held until the answer was handled, which limits a table's memory
	ofNode  fairsem.Slot // held until the answer has come
	ofDry   fairsem.Slot // held instead of both, after a fetch that brought nothing
	dry     bool         // the last fetch brought nothing
}

func (t *table) newFetchTurn() *fetchTurn {
	return &fetchTurn{
		ofTable: fairsem.Slot{Of: t.pulls},
		ofNode:  fairsem.Slot{Of: t.svc.fetches},
		ofDry:   fairsem.Slot{Of: t.svc.dryFetches},
	}
}

// await waits for the turn of the next fetch.
func (t *fetchTurn) await(ctx context.Context) error {
	if t.dry {
		return t.ofDry.Next(ctx)
	}
	t.ofDry.End()
	t.ofNode.End()
	if err := t.ofTable.Next(ctx); err != nil {
		return err
	}
	return t.ofNode.Next(ctx)
}

func (t *fetchTurn) gotRecords() {
	t.ofNode.End() // other topics need not wait for this one's file
	t.dry = false
}

func (t *fetchTurn) gotNothing() {
	t.dry = true
	t.end()
}

func (t *fetchTurn) end() {
	t.ofTable.End()
	t.ofNode.End()
	t.ofDry.End()
}
