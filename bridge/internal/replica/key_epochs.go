package replica

import (
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// liveEpochs implements keyoffsets.Config.LiveEpochs. It returns the epochs that spanAt can return.
func (b *Replica) liveEpochs(t keyoffsets.Topic, partition int32) (live []keyoffsets.LiveEpoch, isKnown bool) {
	tp := port.TopicPartition{Topic: t.Name, Partition: partition}
	p := b.Lookup(tp)
	// A ledger that is still applying its log lacks the newest epochs, although the index may have them.
	if p == nil || p.From.Topic != t.Source || !b.HasCaughtUp(tp) {
		return nil, false
	}
	p.View(func(l *ledger.Ledger) {
		isKnown = l.Started()
		if !isKnown {
			return
		}
		unread := epochID{topic: l.Topic(), failover: l.Failover()}
		if l.HasUnread() {
			live = append(live, keyoffsets.LiveEpoch{ID: unread.bytes(), Limit: math.MaxInt64})
		}
		lowestLater := port.Offset(math.MaxInt64)
		for _, e := range slices.Backward(l.Epochs()) {
			epoch := keyoffsets.LiveEpoch{ID: p.idOf(l, e).bytes(), Limit: math.MaxInt64}
			if lowestLater < e.End {
				epoch.Limit = p.Scale.Kafka(lowestLater)
			}
			live, lowestLater = append(live, epoch), min(lowestLater, e.First)
		}
	})
	return live, isKnown
}

// epochsChanged tells the index of keys that some of its series may have ended.
func (b *Replica) epochsChanged() {
	if b.keyIndex != nil {
		b.keyIndex.EpochsChanged()
	}
}
