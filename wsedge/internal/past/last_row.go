package past

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// stopIfRowHasLeft ends a search without records if the key is a row that has left a mapping with state, unless the
// cache has its tombstone. Kafka has no such tombstone, so the row's last value would pass for the newest.
func (s *keySearch) stopIfRowHasLeft(ctx context.Context) error {
	list := listQuery{svc: s.svc, partitions: len(s.tails)}
	defer list.end()
	for _, t := range s.tails {
		q := stateQuery(&s.op.Subject, t.log.Partition(), bridge.Position{})
		if _, err := list.next(ctx, q); err != nil || list.records > 0 {
			return err
		}
	}
	if !slices.ContainsFunc(s.tails, (*keyTail).endsWithCachedTombstone) {
		for _, t := range s.tails {
			t.stop("")
		}
	}
	return nil
}

func (t *keyTail) endsWithCachedTombstone() bool {
	index, isCached := t.log.Seek(t.end)
	if !isCached {
		return false
	}
	newest := t.log.OlderKey(index, t.search.op.Subject.Key, 1)
	if len(newest) == 0 {
		return false
	}
	chunk := t.log.ReadAll(newest[0].Index, 1)
	return chunk.Count() > 0 && t.search.svc.Encoder.IsNull(chunk.Item(0).Frame)
}
