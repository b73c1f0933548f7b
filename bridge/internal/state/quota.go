package state

import (
	"context"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// A user who may publish could fill the indexes' memory with new keys, and the topic would lose its state for
// everybody. So each user has a share: that user's keys may take only as many bytes as are still free.

// IsOverShare reports whether a publish could make the indexes grow, and its user has no share left.
// req is as Kafka will get it.
func (s *Service) IsOverShare(ctx context.Context, tp port.TopicPartition, req *port.PublishRequest) bool {
	t := s.tableOf(tp.Topic)
	switch {
	case t == nil || req.Key == nil:
		return false
	case !t.decoding.KeysWithSchema:
		return t.mayGrow(req.Key, req.Value) && !s.isWithinQuota(req.User)
	case s.isWithinQuota(req.User): // checked first, so that only users without a share wait for the registry
		return false
	}
	schemas := s.replica.Schemas()
	find, cancel := schemas.FindOrAsk(ctx, s.replica.GroupOf(tp), tp.Topic)
	defer cancel()
	key := schemas.TextKeys(find, []port.Record{{Key: req.Key}})[0]
	if key == nil { // it cannot be decoded now, but may become a new key later
		return true
	}
	return t.mayGrow(key, req.Value)
}

// mayGrow reports whether a record may add a key, or a subject of a mapping.
func (t *table) mayGrow(key, value []byte) bool {
	known := false
	t.indexes[0].update(func(keys *keyindex.Index) { known = keys.Has(key) })
	return !known || len(t.indexes) > 1 && value != nil
}

func (s *Service) isWithinQuota(user string) bool {
	free := s.freeMemory()
	if free >= s.memoryLimit()/2 { // more is free than all users have together
		return true
	}
	if user == "" {
		// Records do not show whether an anonymous client has written them. So these clients may publish
		// until only an eighth of the indexes' memory is free.
		return s.memoryLimit()/8 <= free
	}
	var held int64
	for _, x := range s.allIndexes() {
		x.update(func(keys *keyindex.Index) { held += keys.BytesOf(user) })
	}
	return held <= free
}
