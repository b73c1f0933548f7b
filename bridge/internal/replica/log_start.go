package replica

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// logStartTTL is how long searches share an answer about a log's start. Otherwise each search of a crowd would send
// Kafka a request that no queue limits, also if it is then refused, and these would use up a quota of requests.
const logStartTTL = 5 * time.Second

// A knownLogStart is Kafka's first offset of a partition, at its own scale.
type knownLogStart struct {
	offset port.Offset
	reset  port.Epoch // The offset means nothing after another reset of the ledger.
	asked  time.Time
}

// recentLogStart returns the first offset that Kafka has lately had. It may be too low. A replay of deleted records then
// fails, and discards the answer.
func (b *Replica) recentLogStart(ctx context.Context, p *Partition, reset port.Epoch) (port.Offset, error) {
	if known := p.logStart.Load(); known != nil && known.reset == reset && time.Since(known.asked) < logStartTTL {
		return known.offset, nil
	}
	asked := time.Now()
	offset, err := b.cfg.Offsets.Earliest(ctx, p.From)
	if err == nil {
		p.logStart.Store(&knownLogStart{offset: offset, reset: reset, asked: asked})
	}
	return offset, err
}
