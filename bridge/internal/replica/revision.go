package replica

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// Revision returns the highest port.Revision that has changed a key or value of the topic which this node has met.
func (d *Decoder) Revision() (r port.Revision) {
	if met, ok := d.schemas.revisions.Load(d.topic); ok {
		r = met.(*port.HighestRevision).Load()
	}
	if d.Format.Revision != nil {
		r = max(r, d.Format.Revision())
	}
	return r
}

// raiseRevision keeps the number outside the Decoder, because a topic may have several.
func (d *Decoder) raiseRevision(to port.Revision) {
	met, ok := d.schemas.revisions.Load(d.topic)
	if !ok {
		met, _ = d.schemas.revisions.LoadOrStore(d.topic, new(port.HighestRevision))
	}
	met.(*port.HighestRevision).Raise(to)
}

// forTopic makes a Finder return each schema with the reader for the topic's settings, and raise the topic's revision
// to the schema's. Values are decoded only when a client reads them, which would be too late for a client that resumes.
func (d *Decoder) forTopic(find Finder) Finder {
	return func(id port.SchemaID, key bool) *KnownSchema {
		k := find(id, key)
		if k == nil || d.schemas.readerOf(k, id) == nil {
			return k
		}
		if k.revision > 0 {
			d.raiseRevision(k.revision)
		}
		return d.withDecimalLength(k)
	}
}

// MayBeRevised reports whether a port.Revision can concern a topic in Kafka at all, which takes a format or a mapping.
func (c *Config) MayBeRevised(topic string) bool {
	return !c.decoding(topic).IsPlain() || slices.ContainsFunc(c.Mappings, func(m *mapping.Mapping) bool { return m.Source == topic })
}
