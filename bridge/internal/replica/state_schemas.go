package replica

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/schemaids"
	"github.com/tidewire/tidewire/bridge/port"
)

// noteSchemas notes the schemas of records that have just been indexed.
func (t *table) noteSchemas(records []port.Record, find finder) {
	values, keys := t.b.cfg.valuesWithSchema(t.topic), t.b.cfg.keysWithSchema(t.topic)
	if !values && !keys {
		return
	}
	var used []schemaids.Use
	note := func(written []byte, key, needed bool) {
		id, _, ok := port.SplitSchema(written)
		if ok && len(used) < schemaids.MaxUsed && schemaids.Index(used, id, key) < 0 {
			used = append(used, schemaids.Use{ID: id, Key: key, Missed: needed && find(id, key) == nil})
		}
	}
	for i := range records {
		if keys {
			note(records[i].Key, true, true)
		}
		if values {
			note(records[i].Value, false, len(t.indexes) > 1 || t.b.cfg.format(t.topic).Value != port.Unchanged)
		}
	}
	t.schemas.Merge(used)
}

// isEncoded reports whether a record still needs a schema.
func (t *table) isEncoded(r *port.Record) bool {
	_, _, key := port.SplitSchema(r.Key)
	_, _, value := port.SplitSchema(r.Value)
	return key && t.b.cfg.keysWithSchema(t.topic) || value && t.b.cfg.valuesWithSchema(t.topic)
}

// healEvery is how often a table may start again because a schema has arrived that an index has missed.
const healEvery = 10 * time.Minute

// heal ends the round if that is due. The next one notices the schema too.
func (r *round) heal() {
	if time.Since(r.healed) >= healEvery && r.schemaArrived(r.schemas.List()) {
		r.healed = time.Now()
		r.interrupt()
	}
}

// schemaArrived reports whether a schema that an index has missed is known now.
func (r *round) schemaArrived(used []schemaids.Use) bool {
	find, cancel := r.b.schemas.findOrAsk(r.ctx, noGroup, r.topic)
	defer cancel()
	return slices.ContainsFunc(used, func(u schemaids.Use) bool { return u.Missed && find(u.ID, u.Key) != nil })
}

// Undecoded implements port.StateList.
func (s *stateList) Undecoded(ctx context.Context) (ids []port.SchemaID) {
	find, cancel := s.r.b.schemas.findOrAsk(ctx, noGroup, s.r.topic)
	defer cancel()
	for _, used := range s.r.schemas.List() {
		if find(used.ID, used.Key) == nil && !slices.Contains(ids, used.ID) {
			ids = append(ids, used.ID)
		}
	}
	return ids
}
