package config

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
)

// SetPresence makes a topic that of the keys which connections hold. It is then read and written, and has
// a state even if Kafka does not say that it compacts it. Call it after the other topics are set.
func (c *Config) SetPresence(topic string) error {
	for _, list := range []*kafkaio.Selectors{&c.Topics, &c.PublishTopics, &c.State} {
		with, err := list.With(topic)
		if err != nil {
			return err
		}
		*list = with
	}
	c.Presence = topic
	return nil
}

func (e *env) parsePresence(c *Config, p *problems) {
	if e.Presence.isSet() && c.SetPresence(e.Presence.value) != nil {
		p.refuse(e.Presence, "want the name of one topic, such as presence")
	}
}

// checkPresence reports the settings with which nodes could not find their own keys in the topic again.
func (c *Config) checkPresence(p *problems) {
	topic := c.Presence
	if topic == "" {
		return
	}
	var wrong []string
	if c.NoState {
		wrong = append(wrong, "presence needs a state: remove TIDEWIRE_STATE=off")
	}
	if slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == topic }) {
		wrong = append(wrong, "a mapping in TIDEWIRE_SUBJECTS has this name: name a topic in Kafka")
	}
	keysWithSchema := c.SchemaKeys[topic] || c.Patterns != nil && c.Patterns.KeysWithSchema(topic)
	if keysWithSchema || c.Records != nil && c.Records.Of(topic) != nil {
		wrong = append(wrong, "TIDEWIRE_KAFKA_FORMATS converts the records of this topic or decodes its keys: give it the format json, text or binary, or none")
	}
	if len(wrong) > 0 {
		p.add("TIDEWIRE_PRESENCE", topic, "%s", strings.Join(wrong, "; "))
	}
}
