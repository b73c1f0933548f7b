package replica

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestDecoderIsResolvedOnceWhileItsTopicExists(t *testing.T) {
	lookups := 0
	b := New(&Config{Groups: 1, Formats: func(string) *port.RecordFormat {
		lookups++
		return &port.RecordFormat{Key: port.Decoded}
	}}, func(bool) {})
	orders := map[string]port.TopicMeta{"orders": {Partitions: 1, Exposed: true}}

	b.TopicsChanged(nil)
	if _, ok := b.Topic("orders"); ok || lookups != 0 {
		t.Fatalf("a topic that does not exist: found %v, %d lookups", ok, lookups)
	}

	for range 3 {
		b.TopicsChanged(orders)
		if view, _ := b.Topic("orders"); !view.Scattered {
			t.Error("a topic that appeared later lacks its format")
		}
		b.Decode(t.Context(), port.TopicPartition{Topic: "orders"}, []port.Record{{}})
	}
	if lookups != 1 {
		t.Errorf("%d lookups of the format, want 1", lookups)
	}

	b.TopicsChanged(nil)
	for topic := range b.decoders.Range {
		t.Errorf("the decoder of the deleted topic %s is still cached", topic)
	}
}

// Stored lists and caches have this name, so a node reloads them when the setting changes.
func TestDecimalLengthIsInTheDecodersName(t *testing.T) {
	b := New(&Config{
		SchemaTopics:  map[string]bool{"orders": true},
		DecimalLength: func(string) port.DecimalLength { return port.DecimalWithLength },
	}, nil)
	if with, plain := b.Decoder("orders").Name, b.Decoder("prices").Name; with != " decimal=with-length" || plain != "" {
		t.Errorf("the names are %q, and %q without schemas", with, plain)
	}
}
