package bridge

import (
	"context"
)

// The topic of Config.Presence has keys that connections hold. Nodes write to it for their clients, who
// cannot publish to it themselves.

// PublishPresence is Publish for the topic of Config.Presence.
func (b *Bridge) PublishPresence(ctx context.Context, req PublishRequest) (PublishResult, error) {
	if req.Topic != b.cfg.Presence {
		return PublishResult{}, ErrNotExposed
	}
	return b.publish(ctx, req)
}

// PartitionOfKey returns the partition to which a key without a schema is published, in a topic with so
// many. It takes no lock.
func (b *Bridge) PartitionOfKey(key []byte, partitions int32) int32 {
	return b.partitionOf(PublishRequest{Key: key}, partitions)
}

// isOverShare reports whether a publish must be refused because its user's keys take too much memory.
// Deletions in the topic of presence never are: without them and the beats, which are deletions too,
// its keys could not go away when memory is short.
func (b *Bridge) isOverShare(ctx context.Context, tp TopicPartition, req *PublishRequest) bool {
	if tp.Topic == b.cfg.Presence && req.Value == nil {
		return false
	}
	return b.state.IsOverShare(ctx, tp, req)
}
