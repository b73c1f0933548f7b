package config

import (
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// An entry of TIDEWIRE_KAFKA_FORMATS that can have no effect stops the start, unlike most settings. The topic that was
// meant would be served without its format, and apps would get old rows, or the rows of other users.

// checkFormatEffects must run after the formats, the mappings, the registry and the schema files were parsed without
// a problem. If expressions select topics, only Kafka knows which exist: see FormatsWithoutTopic.
func (e *env) checkFormatEffects(c *Config, p *problems) {
	for _, kind := range []struct {
		entries []formatEntry
		applies func(topic string) bool
		// mayApply is false if applies is false for every topic that the settings do not name.
		mayApply bool
		needs    string
	}{
		{c.formatEntries, func(string) bool { return true }, true, ""},
		{
			c.Decimals, func(topic string) bool { return len(c.PartsWithSchema(topic)) > 0 }, c.Registry != nil,
			"it is only for a topic in Kafka whose format reads the schemas of TIDEWIRE_SCHEMA_REGISTRY",
		},
		{
			c.waivers, func(topic string) bool { return len(c.PublishedWithSchema(topic)) > 0 },
			c.Registry != nil && len(c.PublishTopics.Patterns()) > 0,
			"it is only for a topic of TIDEWIRE_KAFKA_PUBLISH_TOPICS that has the format schema",
		},
	} {
		for i, f := range kind.entries {
			refuse := func(why string, args ...any) { p.add(e.KafkaFormats.name, f.text, "it has no effect: "+why, args...) }
			topics, mayHaveMore := c.topicsOf(&f)
			winner := overridingEntry(kind.entries, i, topics, mayHaveMore)
			switch {
			case len(topics) == 0 && !mayHaveMore:
				refuse("neither TIDEWIRE_KAFKA_TOPICS nor TIDEWIRE_KAFKA_PUBLISH_TOPICS selects a topic %s. "+
					"Correct the name, or remove the entry", f.topic)
			case winner != nil:
				refuse("%s takes precedence. Remove one of the two", winner.text)
			case !slices.ContainsFunc(topics, kind.applies) && !(mayHaveMore && kind.mayApply):
				refuse("%s. Correct the name or the format, or remove the entry", kind.needs)
			}
		}
	}
}

// topicsOf returns the topics and mappings of the settings that an entry selects, and whether Kafka may have more.
func (c *Config) topicsOf(f *formatEntry) (topics []string, mayHaveMore bool) {
	if !f.isPattern() {
		if c.isMapping(f.topic) || c.Topics.Match(f.topic, false) || c.PublishTopics.Match(f.topic, false) {
			topics = []string{f.topic}
		}
		return topics, false
	}
	topics = slices.Concat(c.Topics.Names(), c.PublishTopics.Names())
	for _, m := range c.Mappings {
		if !f.key && !f.converts() { // A mapping takes only the form of its values from an entry.
			topics = append(topics, m.Name)
		}
	}
	topics = slices.DeleteFunc(topics, func(topic string) bool { return !f.topics.Match(topic, false) })
	return topics, len(c.Topics.Patterns())+len(c.PublishTopics.Patterns()) > 0
}

func (c *Config) isMapping(name string) bool {
	return slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == name })
}

// overridingEntry returns an entry that takes precedence over entries[i] for all its topics, or nil. An entry that
// says the same does not count, because what the operator has asked for is then done.
func overridingEntry(entries []formatEntry, i int, topics []string, mayHaveMore bool) (winner *formatEntry) {
	f := &entries[i]
	if mayHaveMore { // Whether one expression covers another is known only in these two cases.
		j := slices.IndexFunc(entries, func(g formatEntry) bool {
			return g.key == f.key && (g.topic == f.topic || g.topic == "/.*/" || g.topic == "/.+/")
		})
		if entries[j].name() == f.name() {
			return nil
		}
		return &entries[j]
	}
	for _, topic := range topics {
		if winner = findEntry(entries, topic, f.key); winner.name() == f.name() {
			return nil
		}
	}
	return winner
}
