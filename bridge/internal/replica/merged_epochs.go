package replica

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// evictMerged empties the log if it reaches back into epochs that an operation has just merged. Their records have
// other positions now, so a reader could neither resume nor search backwards from the cached ones. It takes the epochs
// from before the operation, and must precede that operation's own writes to the log. The caller holds mu.
func (p *Partition) evictMerged(before ledger.EpochList) {
	epochs := p.ledger.Epochs()
	if len(before) < ledger.MaxEpochs || before.Last().Epoch == epochs.Last().Epoch {
		return
	}
	forgotten, previous := epochs.NewestForgotten(before), epochs[len(epochs)-2]
	p.fill.merges++
	p.fill.forgotten = max(p.fill.forgotten, forgotten)
	if p.Log.Bounds().Base.Epoch > forgotten {
		return
	}
	p.Log.Reset(port.Position{Epoch: previous.Epoch, Seqno: port.Seqno(previous.End - previous.First)})
	p.fill.missesBefore = time.Now()
	if p.fill.job != nil { // A log that was reset takes no older records.
		p.fill.job = nil
		p.fill.admitReaders()
	}
}

// isRenumbered reports whether a merge since the start of the job's step or copy may have changed the positions after
// base. The caller holds the partition's lock.
func (j *fillJob) isRenumbered(base port.Position) bool {
	return j.p.fill.merges != j.merges && base.Epoch <= j.p.fill.forgotten
}
