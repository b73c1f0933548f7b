package kafkaio

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// currentEpoch returns the leader epoch that a fetch was sent with. If the metadata had no reliable one, it asks the
// leader itself. The result is negative if the leader does not say either.
func (o *Offsets) currentEpoch(ctx context.Context, req wire.PartitionRequest) (bridge.LeaderEpoch, error) {
	if req.Epoch >= 0 || o.topics.client.IsEventHubs() {
		return bridge.LeaderEpoch(req.Epoch), nil
	}
	got, err := o.askLeader(ctx, req.TP, func(ctx context.Context, addr string, epoch int32) (wire.LogAnswer, error) {
		return o.asker.Ask(ctx, logPlace{addr, wire.AskLogEnd}, wire.LogAsk{TP: req.TP, Epoch: epoch, At: wire.TimeLatest})
	})
	return got.Leader, err
}
