package config

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/format"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

var formats = map[string]native.Format{"json": native.FormatJSON, "text": native.FormatText, "binary": native.FormatBinary, "schema": native.FormatSchema}

// parseFormats reads the formats of topics' values, as in orders=schema, and which topics' keys
// have schemas, as in orders/key=schema. The schema for publishes may be pinned by its number, as
// in orders=schema:17. A regular expression may replace the topic, as in /^orders[.].*/=schema.
func (e *env) parseFormats(c *Config, p *problems) {
	name := e.KafkaFormats.name
	c.Formats, c.SchemaKeys, c.pinned = make(map[string]native.Format), make(map[string]bool), make(map[string]uint32)
	c.formatEntries = e.parseDecimalLengths(c, p, e.parseWaivers(c, p, formatEntries(e.KafkaFormats.value)))
	for i := range c.formatEntries {
		item := &c.formatEntries[i]
		form, number, pinned := strings.Cut(item.form, ":")
		id, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
		f, known := formats[strings.ToLower(strings.TrimSpace(form))]
		var wrong error
		item.topics, wrong = kafkaio.ParseSelectors(item.topic)
		if item.converts() {
			f, known, pinned = native.FormatJSON, true, false
			c.Records = &RecordFormats{entries: c.formatEntries, registry: e.SchemaRegistry.isSet()}
		}
		switch {
		case item.topic == "" || !known || item.key && f != native.FormatSchema && !item.converts():
			p.add(name, item.text, "want topic=json, text, binary, schema, protobuf:TYPE, avro:TYPE, avro-raw:TYPE, avro-single-object:TYPE, debezium, mongodb, connect, int, long or double. "+
				"For its keys: topic/key=schema, protobuf:TYPE, avro:TYPE, avro-raw:TYPE, connect, mongodb, text, int, long, double, windowed, windowed-changelog or session, or one such as windowed:long")
		case wrong != nil:
			p.add(name, item.text, "%v", wrong)
		case pinned && (err != nil || f != native.FormatSchema || item.isPattern()):
			p.add(name, item.text, "want topic=schema:17, with the number that the registry gives the schema for publishes")
		case item.key && item.converts():
		case item.isPattern():
			if c.Patterns == nil {
				c.Patterns = &FormatPatterns{}
			}
			to := &c.Patterns.values
			if item.key {
				to = &c.Patterns.keys
			}
			*to = append(*to, formatPattern{item.topic, item.topics, f})
		case item.key:
			c.SchemaKeys[item.topic] = true
		default:
			c.Formats[item.topic] = f
		}
		if subject := item.topic + "-value"; pinned {
			if item.key {
				subject = item.topic + "-key"
			}
			c.pinned[subject] = uint32(id)
		}
	}
}

// hasSchemas reports whether the values or keys of any topic have schemas.
func (c *Config) hasSchemas() bool {
	if slices.ContainsFunc(c.formatEntries, func(f formatEntry) bool { return f.converts() && format.NeedsRegistry(f.name()) }) {
		return true
	}
	return len(c.SchemaTopics())+len(c.SchemaKeys) > 0 || c.Patterns != nil && (len(c.Patterns.keys) > 0 ||
		slices.ContainsFunc(c.Patterns.values, func(p formatPattern) bool { return p.form == native.FormatSchema }))
}

// SchemaTopics returns the topics whose values have schemas.
func (c *Config) SchemaTopics() map[string]bool {
	topics := make(map[string]bool)
	for topic, form := range c.Formats {
		if form == native.FormatSchema {
			topics[topic] = true
		}
	}
	return topics
}

// parseMappings must run after the topics and their formats were parsed.
func (e *env) parseMappings(c *Config, p *problems) {
	name := e.Subjects.name
	taken := make(map[string]bool)
	for _, item := range e.Subjects.list() {
		m, err := bridge.ParseMapping(item)
		if err != nil {
			p.add(name, item, "%v", err)
			continue
		}
		if taken[m.Name] {
			p.add(name, item, "%s occurs twice", m.Name)
		}
		taken[m.Name] = true
		c.Mappings = append(c.Mappings, m)
	}
	for _, m := range c.Mappings {
		if m.HasState() && c.NoState {
			p.add(name, m.Name+"+state", "TIDEWIRE_STATE is off: leave out +state, or unset TIDEWIRE_STATE")
		}
		switch {
		case taken[m.Source]:
			p.add(name, m.Name+"="+m.Source, "%s is not a topic in Kafka: use the source topic of %[1]s instead", m.Source)
		case !c.Topics.Match(m.Source, false):
			p.add(name, m.Name+"="+m.Source, "add %s to TIDEWIRE_KAFKA_TOPICS: nodes read only those topics. Tokens can keep clients from reading it", m.Source)
		}
		for _, f := range c.formatEntries {
			if f.topic == m.Name && f.converts() {
				p.add(e.KafkaFormats.name, f.text, "%s is made of the records of %s: give that topic the format", m.Name, m.Source)
			}
		}
		if c.SchemaKeys[m.Name] {
			p.add(e.KafkaFormats.name, m.Name+"/key=schema", "%s is made of the records of %s: want %[2]s/key=schema", m.Name, m.Source)
		}
		switch form := c.Format(m.Source); {
		case form != native.FormatByContent && c.Formats[m.Name] == native.FormatByContent:
			c.Formats[m.Name] = form
		case c.Formats[m.Name] == native.FormatSchema && form != native.FormatSchema:
			p.add(e.KafkaFormats.name, m.Name+"=schema", "%s is made of the records of %s: want %[2]s=schema", m.Name, m.Source)
		}
	}
}
