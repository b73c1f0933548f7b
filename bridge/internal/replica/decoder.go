package replica

import (
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Decoder decodes the records of one topic in Kafka. It has the result of all settings that concern the topic, so
// that no batch and no publish needs to match them again. Any goroutine may use it.
//
// A Decoder follows from the settings and the topic's name alone. So it stays valid if the topic is created again,
// and two Decoders of one topic are interchangeable.
type Decoder struct {
	Decoding
	topic   string
	schemas *Schemas
	// keyScope and valueScope return the scopes of the topic's two subjects in the registry: see schema_scope.go. They
	// are nil if there is no registry. A scope is kept for ever, so it is made only when a record needs it.
	keyScope, valueScope func() schemaScope
}

// Decoder returns the Decoder of a topic in Kafka. The topic need not be listed yet, because a Raft entry may name it
// first. The result is cached, so a caller that has the name from a client must check that the topic exists.
func (b *Replica) Decoder(topic string) *Decoder {
	d, ok := b.decoders.Load(topic)
	if !ok {
		d, _ = b.decoders.LoadOrStore(topic, b.newDecoder(topic))
	}
	return d.(*Decoder)
}

func (b *Replica) newDecoder(topic string) *Decoder {
	d := &Decoder{Decoding: b.cfg.decoding(topic), topic: topic, schemas: b.schemas}
	if b.cfg.Schemas != nil {
		d.keyScope = sync.OnceValue(func() schemaScope { return b.schemas.scopes.add(port.TopicPart{Topic: topic, IsKey: true}) })
		d.valueScope = sync.OnceValue(func() schemaScope { return b.schemas.scopes.add(port.TopicPart{Topic: topic}) })
	}
	return d
}

// evictDecoders removes the cached Decoders of topics that Kafka does not list. Partitions keep the ones they have.
func (b *Replica) evictDecoders(listed map[string]port.TopicMeta) {
	for topic := range b.decoders.Range {
		if _, ok := listed[topic.(string)]; !ok {
			b.decoders.Delete(topic)
		}
	}
}
