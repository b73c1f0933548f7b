package replica

import (
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// An epochsBefore is what a ledger knew before an operation that may open an epoch. It is zero unless the list was full.
type epochsBefore struct {
	list ledger.EpochList
	head port.Position
}

// noteEpochs must precede such an operation. The caller holds mu.
func (p *Partition) noteEpochs() epochsBefore {
	if len(p.ledger.Epochs()) < ledger.MaxEpochs {
		return epochsBefore{}
	}
	return epochsBefore{p.ledger.Epochs(), p.ledger.Head()}
}

// evictMerged empties the log if it reaches back into epochs that the operation has merged. Their records have other
// positions now, so a reader could neither resume nor search backwards from the cached ones. It must precede the
// operation's own writes to the log. The caller holds mu.
func (p *Partition) evictMerged(before epochsBefore) {
	if before.list == nil || before.list.Last().Epoch == p.ledger.Epochs().Last().Epoch {
		return
	}
	forgotten := p.ledger.Epochs().NewestForgotten(before.list)
	p.show(func() {
		if p.Log.Bounds().Base.Epoch <= forgotten {
			p.Log.Reset(before.head)
		}
	}, 0)
}
