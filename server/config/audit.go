package config

import (
	"path/filepath"
	"strings"

	"github.com/tidewire/tidewire/kafkaio"
)

// Audit says where the audit log goes: to a file, to a Kafka topic, or nowhere if neither is set.
type Audit struct{ File, Topic string }

func (e *env) parseAudit(c *Config, p *problems) {
	kind, place, _ := strings.Cut(e.Audit.value, ":")
	wrong := func(format string, args ...any) { p.refuse(e.Audit, format, args...) }
	switch {
	case !e.Audit.isSet():
	case kind == "file" && filepath.IsAbs(place):
		c.Audit.File = place
	case kind == "topic" && place != "":
		s, err := kafkaio.ParseSelectors(place)
		switch {
		case err != nil:
			wrong("%v", err)
		case s.String() != place || strings.ContainsAny(place, "/,"):
			wrong("want the name of one topic")
		case c.Topics.Match(place, false) || c.PublishTopics.Match(place, false):
			wrong("clients could read the log, or write to it: choose a topic that neither TIDEWIRE_KAFKA_TOPICS nor TIDEWIRE_KAFKA_PUBLISH_TOPICS selects")
		}
		c.Audit.Topic = place
	default:
		wrong("want file: and a path from the root, such as file:/var/log/tidewire/audit.jsonl, or topic: and a name")
	}
}
