package replica

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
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

// The key index would otherwise have the records of the key 42 under 554 after the setting has changed.
func TestDecimalLengthRebuildsTheKeyIndex(t *testing.T) {
	orders := map[string]bool{"orders": true}
	withFormat := func(f port.RecordFormat) Config {
		return Config{SchemaTopics: orders, Formats: func(string) *port.RecordFormat { return &f }}
	}
	for name, c := range map[string]struct {
		cfg  Config
		want int
	}{
		"keys with a schema": {Config{SchemaKeys: orders}, 3},
		"a table":            {withFormat(port.RecordFormat{Name: "connect=connect", Key: port.DecodedBySchema}), 3},
		"a window":           {withFormat(port.RecordFormat{KeyName: "session:schema", Key: port.DecodedBySchema}), 3},
		"keys without one":   {withFormat(port.RecordFormat{KeyName: "long", Key: port.Decoded}), 1},
	} {
		settings := map[string]bool{}
		for _, length := range []port.DecimalLength{"", port.DecimalWithLength, port.DecimalWithoutLength, ""} {
			c.cfg.DecimalLength = func(string) port.DecimalLength { return length }
			settings[New(&c.cfg, nil).keySettings(keyoffsets.Topic{Name: "orders", Source: "orders"})] = true
		}
		if len(settings) != c.want {
			t.Errorf("%s: the key index has the settings %v, want %d", name, settings, c.want)
		}
	}
}
