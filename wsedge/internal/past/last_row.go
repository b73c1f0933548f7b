package past

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// stopIfRowHasLeft ends a search without records if the key is a row that has left a mapping with state, unless the
// cache has its tombstone. Kafka has no such tombstone, so the row's last value would pass for the newest.
func (s *keySearch) stopIfRowHasLeft(ctx context.Context, view bridge.TopicView) error {
	partitions := protocol.PartitionsOf(&s.op.Subject, view.OfState())
	list := listQuery{svc: s.svc, partitions: len(partitions)}
	defer list.end()
	for _, p := range partitions {
		if _, err := list.next(ctx, stateQuery(&s.op.Subject, p, bridge.Position{})); err != nil || list.records > 0 {
			return err
		}
	}
	if !slices.ContainsFunc(partitions, s.endsWithCachedTombstone) {
		for _, t := range s.tails {
			t.stop(t.limited)
		}
	}
	return nil
}

func (s *keySearch) endsWithCachedTombstone(partition int32) bool {
	log := s.svc.Cache.Log(s.op.Subject.Topic, partition)
	newest := log.NewestKey(s.op.Subject.Key, 1)
	if len(newest) == 0 {
		return false
	}
	chunk := log.ReadAll(newest[0].Index, 1)
	return chunk.Count() > 0 && s.svc.Encoder.IsNull(chunk.Item(0).Frame)
}
