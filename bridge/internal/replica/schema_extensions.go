package replica

import (
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/protoschema"
)

// Releases up to 4f2380a1 leave out Protobuf's extensions, and some records with a wide oneof. This file tells which
// topics that affects: see protoschema.ExtendedReader.

// ShowsExtensions reports whether the values of the topic can have extensions. Rows of tables have none.
func (d *Decoder) ShowsExtensions() bool {
	return d.ValuesWithSchema && d.Format.Value == port.Unchanged
}

// ShowsMore reports whether values of a schema, which may be nil, can have content that those releases leave out.
func (s *Schemas) ShowsMore(k *KnownSchema, id port.SchemaID) bool {
	if k == nil || k.Type != "PROTOBUF" {
		return false
	}
	reader, ok := s.readerOf(k, id).(protoschema.ExtendedReader)
	return ok && reader.ShowsMore()
}

// Known returns the schemas that an id of the topic's values may mean. It does not ask the registry.
func (d *Decoder) Known(id port.SchemaID) (known []*KnownSchema) {
	s, ids := d.schemas, []port.SchemaID{d.Scoped(false, id), earlier(d.Scoped(false, id)), id}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, id := range ids {
		if answer := s.results[id]; answer != nil {
			known = append(known, answer.known)
		}
		for _, set := range s.agreed {
			known = append(known, set.by[id])
		}
	}
	return known
}

// cacheSettings is Config.settings for a partition. It differs from that of older releases if their frames may lack
// extensions.
func (p *Partition) cacheSettings() uint64 {
	s := p.decoder.schemas
	settings := s.b.cfg.settings(p.From.Topic)
	if !p.decoder.ShowsExtensions() {
		return settings
	}
	var inLog map[port.SchemaID]*KnownSchema
	s.mu.RLock()
	if set := s.agreed[p.Group]; set != nil {
		inLog = maps.Clone(set.by)
	}
	s.mu.RUnlock()
	if slices.ContainsFunc(slices.Collect(maps.Keys(inLog)), func(id port.SchemaID) bool { return s.ShowsMore(inLog[id], id) }) {
		settings++
	}
	return settings
}
