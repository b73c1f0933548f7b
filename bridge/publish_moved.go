package bridge

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/cache"
)

// writtenTo returns the partition that already has a publish, as far as this node knows, or else
// tp. If a topic gets more partitions, its keys another schema or the nodes another partitioner,
// keys move to other partitions, and a repeat would be written there again. Message ids are stored
// per partition, so it is the same publish only if the record also has the same key for clients.
func (b *Bridge) writtenTo(tp TopicPartition, req PublishRequest, key []byte) TopicPartition {
	t := b.replica.TopicInfo(tp.Topic)
	scattered := t.Scattered || b.cfg.Librdkafka || b.replica.Decoder(tp.Topic).KeysWithSchema
	if req.Mid == "" || !scattered {
		return tp
	}
	id := b.dedup.Identify(req)
	for i := range t.Partitions {
		p := b.replica.Lookup(TopicPartition{Topic: tp.Topic, Partition: i})
		if p == nil || i == tp.Partition {
			continue
		}
		var at Position
		p.View(func(l *ledger.Ledger) {
			if found, ok := id.FindIn(l); ok {
				at, _ = l.Epochs().Position(found.Offset)
			}
		})
		same := func(r cache.Item) bool { return r.Pos == at }
		if at != (Position{}) && slices.ContainsFunc(p.Log.NewestKey(key, ledger.MidWindowSize), same) {
			return p.TP
		}
	}
	return tp
}
