package replica

import (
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
	if p.Log.Bounds().Base.Epoch <= forgotten { // This also ends a fill, because the log then takes no older records.
		p.Log.Reset(port.Position{Epoch: previous.Epoch, Seqno: port.Seqno(previous.End - previous.First)})
	}
}
