package config

import (
	"strings"

	"github.com/tidewire/tidewire/kafkaio"
)

// conditionsSuffix follows the topic in an entry of TIDEWIRE_KAFKA_FORMATS that waives the conditions of its schemas.
const conditionsSuffix = "/conditions"

// parseWaivers reads the entries such as orders/conditions=waive, and returns all others.
func (e *env) parseWaivers(c *Config, p *problems, entries []formatEntry) (others []formatEntry) {
	for _, f := range entries {
		topic, isWaiver := strings.CutSuffix(f.topic, conditionsSuffix)
		if !isWaiver {
			others = append(others, f)
			continue
		}
		var err error
		f.topic = topic
		f.topics, err = kafkaio.ParseSelectors(topic)
		switch {
		case topic == "" || f.key || f.name() != "waive":
			p.add(e.KafkaFormats.name, f.text, "want topic/conditions=waive, which holds for the topic's keys and values")
		case err != nil:
			p.add(e.KafkaFormats.name, f.text, "%v", err)
		default:
			c.waivers = append(c.waivers, f)
		}
	}
	return others
}

// waivesConditions returns the function for schema.RegistryConfig.WaivesConditions.
func (c *Config) waivesConditions() func(topic string) bool {
	waivers := c.waivers
	return func(topic string) bool { return findEntry(waivers, topic, false) != nil }
}
