package config

import (
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// PartsWithSchema returns those of a topic's keys and values that nodes read with the schemas of the registry.
func (c *Config) PartsWithSchema(topic string) (parts []port.TopicPart) {
	if c.Registry == nil || c.isMapping(topic) {
		return nil
	}
	var format port.RecordFormat
	if c.Records != nil && c.Records.Of(topic) != nil {
		format = *c.Records.Of(topic)
	}
	add := func(isKey bool, decoding port.Decoding, hasFormatSchema bool) {
		if decoding == port.DecodedBySchema || decoding == port.Unchanged && hasFormatSchema {
			parts = append(parts, port.TopicPart{Topic: topic, IsKey: isKey})
		}
	}
	add(true, format.Key, c.SchemaKeys[topic] || c.Patterns != nil && c.Patterns.KeysWithSchema(topic))
	add(false, format.Value, c.Format(topic) == native.FormatSchema)
	return parts
}

// PublishedWithSchema is PartsWithSchema for what apps publish.
func (c *Config) PublishedWithSchema(topic string) []port.TopicPart {
	if !c.PublishTopics.Match(topic, false) || c.Records.isReadOnly(topic) {
		return nil
	}
	return c.PartsWithSchema(topic)
}
