package config

import (
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// ChecksAuthors reports whether the records of a topic in Kafka lose an author that was copied from another record.
// That is so if apps publish to the topic, and a projection or a mapping uses the author. In other topics, only a
// backend can have written the header, which may pass on a user on purpose.
func (c *Config) ChecksAuthors(topic string) bool {
	showsAuthor := func(name string) bool {
		list := c.Fields.Of(name)
		return list != nil && list.ShowsAuthor()
	}
	usesAuthor := func(m *bridge.Mapping) bool {
		return m.Source == topic && (showsAuthor(m.Name) || m.UsesHeader(bridge.HeaderUser))
	}
	return c.PublishTopics.Match(topic, false) && (showsAuthor(topic) || slices.ContainsFunc(c.Mappings, usesAuthor))
}
