package state

import (
	"context"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file enforces a per-user quota on the memory of the indexes. Without it, a user who may publish could fill that
// memory with new keys, and the topic's state would be disabled for everybody. A user's keys may take at most as many
// bytes as are still free.

// IsOverShare reports whether a publish must be rejected because it could grow the indexes and its user is over quota.
// req must have its key and value encoded as Kafka will get them.
func (s *Service) IsOverShare(ctx context.Context, tp port.TopicPartition, req *port.PublishRequest) bool {
	t := s.tableOf(tp.Topic)
	switch {
	case t == nil || req.Key == nil:
		return false
	case !t.decoder.KeysDecoded:
		return t.mayGrowIndex(req.Key, req.Value) && !s.isWithinQuota(req.User)
	case s.isWithinQuota(req.User):
		// This is checked first, so that only users who are over quota wait for the schema registry.
		return false
	}
	find, cancel := t.decoder.FindOrAsk(ctx)
	defer cancel()
	record := port.Record{Key: req.Key}
	if t.decoder.Format.Key != port.Unchanged {
		// A format that takes publishes needs no registry. TextKeys recognizes a key that it withholds.
		record, _ = t.decoder.Format.Convert(port.TopicID{}, record, func(port.SchemaID, bool) port.ValueReader { return nil })
	}
	key := t.decoder.TextKeys(find, []port.Record{record})[0]
	if key == nil { // The key cannot be decoded now, but may turn out to be a new key later.
		return true
	}
	return t.mayGrowIndex(key, req.Value)
}

// mayGrowIndex reports whether a record may add a key to the topic's index, or a subject to a mapping's.
func (t *table) mayGrowIndex(key, value []byte) bool {
	known := false
	t.indexes[0].update(func(keys *keyindex.Index) { known = keys.Has(key) })
	return !known || len(t.indexes) > 1 && value != nil
}

func (s *Service) isWithinQuota(user string) bool {
	free := s.freeMemory()
	if free >= s.memoryLimit()/2 { // More memory is free than all users together have taken.
		return true
	}
	if user == "" {
		// Records do not show that an anonymous client wrote them, so these clients' keys cannot be counted. They may
		// publish until only an eighth of the indexes' memory is free.
		return s.memoryLimit()/8 <= free
	}
	var held int64
	for _, x := range s.allIndexes() {
		x.update(func(keys *keyindex.Index) { held += keys.BytesOf(user) })
	}
	return held <= free
}
