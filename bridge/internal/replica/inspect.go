package replica

import (
	"context"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// Decode implements port.Inspector.
func (b *Replica) Decode(ctx context.Context, tp port.TopicPartition, records []port.Record) []port.Record {
	p := &Partition{From: tp, Scale: 1, Group: GroupOf(tp, b.cfg.Groups), decoder: b.Decoder(tp.Topic)}
	return b.schemas.Decode(ctx, p, port.TopicID{}, records)
}

// Locate implements port.Inspector.
func (b *Replica) Locate(tp port.TopicPartition, o port.Offset) (pos port.Position, next port.Offset) {
	if p := b.StartedPartition(tp); p != nil {
		p.View(func(l *ledger.Ledger) {
			if next = p.Scale.Kafka(l.Next()); o < next {
				pos, _ = l.StateAt(p.Scale.Record(o))
			}
		})
	}
	return pos, next
}
