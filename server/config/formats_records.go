package config

import (
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/format"
)

// RecordFormats has the formats of TIDEWIRE_KAFKA_FORMATS that convert records, such as debezium.
// Any goroutine may use it.
type RecordFormats struct {
	entries  []formatEntry // all, because the others take precedence too
	registry bool
	topics   sync.Map // name → *format.Topic, which is nil if the topic has no such format
	// hidesFields returns format.Files.HidesFields of a topic. It is nil without schema files.
	hidesFields func(topic string) bool
}

// name returns the entry's format in lower case. The name of a type keeps its case.
func (f *formatEntry) name() string {
	if _, typ, ok := format.FileType(f.form, f.key); ok {
		return strings.ToLower(strings.TrimSuffix(f.form, typ)) + typ
	}
	return strings.ToLower(f.form)
}

// converts reports whether the entry has a format of package format.
func (f *formatEntry) converts() bool {
	return f.usesFiles() || f.key && format.IsKey(f.name()) || !f.key && format.IsValue(f.name())
}

// Of returns the format of a topic in Kafka, or nil. It implements bridge.Config.Formats.
func (r *RecordFormats) Of(topic string) *port.RecordFormat {
	found, known := r.topics.Load(topic)
	if !known {
		var t *format.Topic
		if key, value := r.nameOf(topic, true), r.nameOf(topic, false); key != "" || value != "" {
			t = format.New(key, value, r.registry)
			hidesFields := r.hidesFields != nil && r.hidesFields(topic)
			t.UseFiles(format.Files{Key: r.entryOf(topic, true).fileType, Value: r.ValueType(topic), HidesFields: hidesFields})
		}
		found, _ = r.topics.LoadOrStore(topic, t)
	}
	if t := found.(*format.Topic); t != nil {
		return &t.RecordFormat
	}
	return nil
}

// isReadOnly reports whether nodes refuse publishes because of a topic's format. r may be nil.
func (r *RecordFormats) isReadOnly(topic string) bool {
	return r != nil && r.Of(topic) != nil && r.Of(topic).Encode == nil
}

// nameOf returns the format that converts a topic's keys or values, or nothing.
func (r *RecordFormats) nameOf(topic string, key bool) string { return r.entryOf(topic, key).name() }

// entryOf returns the entry that converts a topic's keys or values, or an empty one.
func (r *RecordFormats) entryOf(topic string, key bool) *formatEntry {
	if f := findEntry(r.entries, topic, key); f != nil && f.converts() {
		return f
	}
	return &formatEntry{}
}

// findEntry returns the entry for a topic's keys or values, or nil. The last entry with the topic's name counts, else
// the first expression that matches.
func findEntry(entries []formatEntry, topic string, key bool) (found *formatEntry) {
	for i := range entries {
		f := &entries[i]
		if f.key != key {
			continue
		}
		isFirstMatch := found == nil && f.isPattern() && f.topics.Match(topic, false)
		if f.topic == topic || isFirstMatch {
			found = f
		}
	}
	return found
}

// ValueFormat returns the name of the format that converts a topic's values, or nothing. r may be nil.
func (r *RecordFormats) ValueFormat(topic string) string {
	if r == nil {
		return ""
	}
	return r.nameOf(topic, false)
}

// joinsColumns reports whether a format makes a topic's keys from their columns. r may be nil.
func (r *RecordFormats) joinsColumns(topic string) bool {
	if r == nil {
		return false
	}
	key := r.nameOf(topic, true)
	hasColumns := format.IsKey(key) && strings.HasSuffix(key, format.Connect) || key == format.MongoDB
	return hasColumns || key == "" && format.IsTable(r.nameOf(topic, false))
}

// Warnings returns what the formats have noticed in the records of these topics. r may be nil.
func (r *RecordFormats) Warnings(topics map[string]port.TopicMeta) (out []port.TopicWarning) {
	if r == nil {
		return nil
	}
	for name, found := range r.topics.Range {
		if meta, exists := topics[name.(string)]; exists && found.(*format.Topic) != nil {
			out = append(out, found.(*format.Topic).Warnings(name.(string), meta.ID)...)
		}
	}
	return out
}

// mayHaveSchemas reports whether a format reads records with schemas if there is a registry.
func (c *Config) mayHaveSchemas() bool {
	return slices.ContainsFunc(c.formatEntries, func(f formatEntry) bool {
		return format.IsTable(f.name()) || strings.HasSuffix(f.name(), ":"+format.Connect)
	})
}

// MissingFormat returns a warning if a decoded value looks like a table's, and its topic has no format
// for that. It implements bridge.Config.MissingFormat.
func (c *Config) MissingFormat(topic string, value []byte) string {
	isChosen := func(f formatEntry) bool { // schema says only how values are encoded
		return !f.key && f.name() != "schema" && (f.topic == topic || f.converts() && f.isPattern() && f.topics.Match(topic, false))
	}
	if slices.ContainsFunc(c.formatEntries, isChosen) {
		return ""
	}
	start := "the records of topic " + topic + " look like "
	switch name := format.Guess(value); name {
	case format.Debezium, format.MongoDB:
		return start + "Debezium's, so apps get change events, which may have old and deleted rows: add " + topic + "=" + name + " to TIDEWIRE_KAFKA_FORMATS"
	case format.Connect:
		return start + "Kafka Connect's, so apps get a schema around each row: add " + topic + "=connect to TIDEWIRE_KAFKA_FORMATS"
	}
	return ""
}

// DecodesKeys reports whether the subjects of a topic in Kafka can differ from the bytes of its keys.
func (c *Config) DecodesKeys(topic string) bool {
	if c.SchemaKeys[topic] || c.Patterns != nil && c.Patterns.KeysWithSchema(topic) {
		return true
	}
	return c.Records != nil && c.Records.Of(topic) != nil && c.Records.Of(topic).Key != port.Unchanged
}
