package bridge

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// epochNumber returns the number for an epoch that this coordinator opens now in a partition, which
// is nil if the partition starts.
func (c *coordinator) epochNumber(p *replica.Partition) Epoch {
	var last Epoch
	var isRecovering bool
	if p != nil {
		p.View(func(led *ledger.Ledger) {
			last, isRecovering = led.Epochs().Last().Epoch, led.IsRecovering()
		})
	}
	now := c.b.cfg.Now()
	// The commits of a recovering ledger end with an empty epoch whose number is c.since (Ledger.Metadata).
	if earliest := c.since.Add(time.Millisecond); isRecovering && now.Before(earliest) {
		now = earliest
	}
	return ledger.NextNumber(last, now)
}

// numbered returns a start with the number of its epoch, to be proposed now.
func (c *coordinator) numbered(o ledger.StartOp) *ledger.StartOp {
	o.Number = c.epochNumber(nil)
	return &o
}
