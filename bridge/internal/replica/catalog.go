package replica

import (
	"iter"
	"maps"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Catalog shows the replica's topics and partitions, and keeps any from being added or removed
// until Release. It holds a read lock, so its holder must not look up a topic or partition in the
// Replica: that would wait for a writer, which waits for the Catalog.
type Catalog struct{ b *Replica }

// Catalog returns the catalog. The caller must hold no partition's lock.
func (b *Replica) Catalog() Catalog {
	b.mu.RLock()
	return Catalog{b}
}

// Release ends the use of the catalog.
func (c Catalog) Release() { c.b.mu.RUnlock() }

// Stateful returns the topics that may have state: those that clients can read, but of mappings only
// those with state. Mappings come last, in the order of the settings.
func (c Catalog) Stateful() (names []string) {
	for name, m := range c.b.topics {
		if m.Exposed {
			names = append(names, name)
		}
	}
	for _, m := range c.b.cfg.Mappings {
		if m.HasState() && c.b.topics[m.Source].Exposed {
			names = append(names, m.Name)
		}
	}
	return names
}

// Meta is Replica.TopicMeta.
func (c Catalog) Meta(name string) (port.TopicMeta, bool) { return c.b.knownMeta(name) }

// Partitions yields all partitions, mapped ones too, in no order.
func (c Catalog) Partitions() iter.Seq[*Partition] { return maps.Values(c.b.parts) }
